//! The shell command `edit`: opens a znode's value in the user's editor.
//! It never overwrites a concurrent change, and keeps the edited text in a file if saving fails.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use ringkeeper_client::Node;

use crate::error::{Explain, Kind, Outcome};
use crate::output::{difference, note};
use crate::signals::SignalGuard;
use crate::text::unique_name;
use crate::znodes::context::Context;

pub(super) fn edit(shell: &Context, path: &str) -> Outcome {
    let path = shell.path(path)?;
    let node = shell.client()?.get(&path, false).wait().about(&path)?;
    if !shell.may_write([("set", path.as_str())])? {
        return Ok(());
    }
    // The file extension selects the editor's syntax highlighting.
    let ending = match node.bytes().trim_ascii_start().first() {
        Some(b'{' | b'[') => "json",
        Some(b'<') => "xml",
        _ => "txt",
    };
    let file = env::temp_dir().join(format!("znode-{}.{ending}", unique_name()));
    let created = fs::File::options().write(true).create_new(true).mode(0o600).open(&file);
    created.and_then(|mut created| created.write_all(node.bytes())).about(file.display())?;
    let saved = run_editor(&file).and_then(|()| save(shell, &path, &node, fs::read(&file)?));
    if saved.is_err() && fs::read(&file).is_ok_and(|bytes| bytes != node.bytes()) {
        return saved.map_err(|failure| failure.hint(&format!("your text is kept in {}", file.display())));
    }
    saved.and(fs::remove_file(&file).about(file.display()))
}

fn run_editor(file: &Path) -> Outcome {
    let chosen = ["VISUAL", "EDITOR"]
        .iter()
        .find_map(|name| shlex::split(&env::var(name).ok()?).filter(|words| !words.is_empty()));
    let words = chosen.unwrap_or_else(|| vec!["vi".to_owned()]);
    // Ctrl-C in the editor must not terminate this process.
    let _signal_guard = SignalGuard::interrupt();
    match Command::new(&words[0]).args(&words[1..]).arg(file).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Kind::Other.because(format!("{} has failed ({status}); nothing was changed", words[0]))),
        Err(error) => Err(Kind::Other.because(format!("cannot run {}: {error}; set EDITOR", words[0]))),
    }
}

fn save(shell: &Context, path: &str, old: &Node, mut new: Vec<u8>) -> Outcome {
    // Remove the final newline that editors add.
    new.pop_if(|last| *last == b'\n' && !old.bytes().ends_with(b"\n"));
    if new == old.bytes() {
        note("The value is the same; nothing was changed.");
        return Ok(());
    }
    shell.confirm(|| difference(old.bytes(), &new))?;
    let client = shell.client()?;
    // Detect a concurrent change by comparing values. A znode that was deleted and created again can have the same
    // version as before.
    let now = client.get(path, false).wait().about(path)?;
    if now.bytes() != old.bytes() {
        note(&format!("Meanwhile:\n{}", difference(old.bytes(), now.bytes())));
        return Err(Kind::Conflict.because(format!("somebody else has changed {path}")));
    }
    client.set(path, Some(new), now.stat.version).wait().about(path).map(drop)
}
