//! Reads `krb5.conf` with everything that it includes.

use std::path::{Path, PathBuf};
use std::{fs, io};

use ringkeeper_wire::base::saved;

use super::memory_file::MemoryFile;

const INCLUDE_DEPTH_MAX: usize = 16;

/// One file. An included file stays apart, because the library starts it outside of any section.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct ConfigText(Vec<Line>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Line {
    Plain(String),
    Include(ConfigText),
}

impl ConfigText {
    /// Reads the entries of `KRB5_CONFIG`. As in the library, an entry may be a directory, and a missing file counts as
    /// empty. An unreadable file counts as empty too, but only if `has_other` is set or another entry is readable.
    pub(super) fn read_all(paths: &[PathBuf], mut has_other: bool) -> Result<Vec<ConfigText>, String> {
        let mut unreadable = None;
        let mut read = |path: &PathBuf| match read_bytes(path) {
            Ok(bytes) => {
                has_other = true;
                if path.is_dir() { read_directory(path, 0).map(ConfigText) } else { parse(path, &bytes, 0) }
            }
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    unreadable = Some(format!("cannot read {}: {error}", path.display()));
                }
                Ok(ConfigText::default())
            }
        };
        let texts = paths.iter().map(&mut read).collect();
        unreadable.filter(|_| !has_other).map_or(texts, Err)
    }

    /// Whether any file has a line for this key.
    pub(super) fn sets(&self, key: &str) -> bool {
        self.0.iter().any(|line| match line {
            Line::Plain(text) => text.split_once('=').is_some_and(|(name, _)| name.trim() == key),
            Line::Include(file) => file.sets(key),
        })
    }

    /// Copies the files into memory. The included files are appended to `included`, and must outlive the result.
    pub(super) fn copy(&self, included: &mut Vec<MemoryFile>) -> Result<MemoryFile, String> {
        let mut text = String::new();
        for line in &self.0 {
            match line {
                Line::Plain(line) => text += line,
                Line::Include(file) => {
                    let copy = file.copy(included)?;
                    text += &format!("include {}", copy.path());
                    included.push(copy);
                }
            }
            text.push('\n');
        }
        MemoryFile::with(text.as_bytes())
    }
}

/// Anything but a regular file counts as empty, because a pipe could block.
fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    if fs::metadata(path)?.is_file() { fs::read(path) } else { Ok(Vec::new()) }
}

fn parse(path: &Path, bytes: &[u8], depth: usize) -> Result<ConfigText, String> {
    if depth > INCLUDE_DEPTH_MAX {
        return Err(format!("the include lines in {} form a loop", path.display()));
    }
    let mut lines = Vec::new();
    for line in saved::text(bytes).lines() {
        match line.trim().split_once([' ', '\t']).map(|(word, rest)| (word, Path::new(rest.trim_start()))) {
            // `include = x` sets a key, and includes nothing.
            Some((_, rest)) if rest.to_string_lossy().starts_with('=') => lines.push(Line::Plain(respell(line))),
            // An indented `include` counts only with an absolute path, which Java includes. The library would ignore an
            // indented line before the first section.
            Some((_, rest)) if line.starts_with([' ', '\t']) && !rest.is_absolute() => {
                lines.push(Line::Plain(respell(line)))
            }
            Some(("include", file)) => lines.push(include(file, depth)?),
            Some(("includedir", directory)) => lines.extend(read_directory(directory, depth)?),
            _ => lines.push(Line::Plain(respell(line))),
        }
    }
    Ok(ConfigText(lines))
}

fn cannot_include(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot include {}: {error}", path.display())
}

fn include(path: &Path, depth: usize) -> Result<Line, String> {
    parse(path, &read_bytes(path).map_err(cannot_include(path))?, depth + 1).map(Line::Include)
}

fn read_directory(path: &Path, depth: usize) -> Result<Vec<Line>, String> {
    let entries = fs::read_dir(path).and_then(|entries| entries.collect::<io::Result<Vec<_>>>());
    let mut names = Vec::from_iter(entries.map_err(cannot_include(path))?.iter().map(fs::DirEntry::file_name));
    names.retain(|name| is_included(&name.to_string_lossy()));
    names.sort();
    names.iter().map(|name| include(&path.join(name), depth)).collect()
}

/// Whether `includedir` reads a file of this name.
pub fn is_included(name: &str) -> bool {
    name.ends_with(".conf") && !name.starts_with('.')
        || name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
}

/// Java accepts indented or capitalized section names, and single quotes. The library would silently misread them,
/// which could change user names.
fn respell(line: &str) -> String {
    let trimmed = line.trim();
    let quoted = trimmed
        .split_once('=')
        .and_then(|(key, value)| Some((key, value.trim().strip_prefix('\'')?.strip_suffix('\'')?)));
    match quoted {
        _ if trimmed.starts_with(['#', ';']) => line.to_owned(),
        _ if trimmed.starts_with('[') => line.trim_start().to_lowercase(),
        Some((key, value)) => format!("{key}= \"{value}\""),
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of the copy, with each included file in brackets.
    fn outline(text: &ConfigText) -> String {
        let line = |line: &Line| match line {
            Line::Plain(text) => text.clone(),
            Line::Include(file) => format!("<{}>", outline(file)),
        };
        Vec::from_iter(text.0.iter().map(line)).join("|")
    }

    #[test]
    fn javas_spellings_and_line_ends_are_corrected() {
        let text =
            parse(Path::new("f"), b"# a = 'b'\r\n [LibDefaults]\r  default_realm = 'R'\n include = x", 0).unwrap();
        assert_eq!(outline(&text), "# a = 'b'|[libdefaults]|default_realm = \"R\"| include = x");
        assert!(text.sets("default_realm") && !text.sets("a"));
    }

    #[test]
    fn indented_prose_is_no_include() {
        assert_eq!(outline(&parse(Path::new("f"), b" include this file", 1).unwrap()), " include this file");
    }

    #[test]
    fn an_unreadable_file_is_an_error_unless_there_is_another() {
        let readable = tempfile::NamedTempFile::new().unwrap();
        // Even root cannot open a path below a file.
        let paths = [readable.path().join("below"), readable.path().to_owned()];
        assert!(ConfigText::read_all(&paths[..1], false).unwrap_err().starts_with("cannot read"));
        assert!(ConfigText::read_all(&paths[..1], true).is_ok() && ConfigText::read_all(&paths, false).is_ok());
    }

    #[test]
    fn includes_are_resolved_in_the_librarys_order() {
        let top = tempfile::tempdir().unwrap();
        let (main, folder) = (top.path().join("krb5.conf"), top.path().join("d"));
        let read = || ConfigText::read_all(std::slice::from_ref(&main), false).map(|mut it| it.remove(0));
        assert_eq!(read(), Ok(ConfigText::default()));
        fs::write(&main, format!("first\n includedir {}\nlast", folder.display())).unwrap();
        assert!(read().unwrap_err().starts_with(&format!("cannot include {}", folder.display())));
        fs::create_dir(&folder).unwrap();
        for name in ["b", "a.conf", ".hidden.conf", "a.conf.bak"] {
            fs::write(folder.join(name), name).unwrap();
        }
        assert_eq!(outline(&read().unwrap()), "first|<a.conf>|<b>|last");
        fs::write(folder.join("b"), format!("include {}", main.display())).unwrap();
        assert!(read().unwrap_err().contains("form a loop"));
    }
}
