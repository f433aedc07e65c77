//! A setting that the table of keys files as effective must reach code that reads it. The compiler cannot tell, because the
//! fields of a configuration are public. So this test reads the sources: it finds the fields that a row writes, and looks for a
//! reader of each. Fields are known by name alone, so a reader of another struct's field of the same name counts, too.

use std::fs;
use std::path::{Path, PathBuf};

use ringkeeper_config::keys::{Class, KEYS};

/// Settings with one possible value. Any other stops the start, so there is nothing to store.
const ONLY_CHECKED: &[&str] = &["electionAlg"];

fn src() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// The server's code below `folder`, without comments, tests, the simulator and the table itself.
fn server_code(folder: &Path) -> String {
    let mut code = String::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_string_lossy();
        if name.contains("test") || name == "sim" || path.ends_with("config/keys.rs") {
            continue;
        }
        if path.is_dir() {
            code += &server_code(&path);
        } else if name.ends_with(".rs") {
            let text = fs::read_to_string(&path).unwrap();
            let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
            code.extend(lines.flat_map(|line| [line.split("//").next().unwrap(), "\n"]));
        }
    }
    code
}

/// Each `.name` in `code` that is no call, and whether it is written there.
fn fields(code: &str) -> impl Iterator<Item = (&str, bool)> {
    code.match_indices('.').filter_map(|(dot, _)| {
        let rest = &code[dot + 1..];
        let (name, after) = rest.split_at(rest.find(|c: char| !c.is_alphanumeric() && c != '_')?);
        // Assigned, pushed to, or lent to a function that fills it.
        let is_written = [" = ", " =\n", ".push("].iter().any(|sign| after.starts_with(sign))
            || code[..dot].rsplit(['(', '\n']).next().is_some_and(|before| before.starts_with("&mut draft."))
                && after.starts_with(')');
        (!name.is_empty() && !after.starts_with('(')).then_some((name, is_written))
    })
}

/// The row of a key, with the bodies of the functions of `src/config` that it names.
fn code_of(table: &str, key: &str) -> String {
    let start = format!("key(\"{key}\",");
    let row = table.lines().find(|line| line.trim_start().starts_with(&start)).expect("a row has one line");
    let reading = row.rsplit_once("), \"").expect("a row ends with its description").0;
    let mut code = format!("{reading}\n");
    for path in reading.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)) {
        if let Some((module, function)) = path.trim_start_matches("super::").split_once("::")
            && let Ok(text) = fs::read_to_string(src().join(format!("config/{module}.rs")))
            && let Some((_, rest)) = text.split_once(&format!("fn {function}("))
        {
            code += rest.split("\n}\n").next().unwrap();
        }
    }
    code
}

/// Those of `keys` that write no field, or one that nobody reads.
fn unread<'a>(keys: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let (table, server) = (fs::read_to_string(src().join("config/keys.rs")).unwrap(), server_code(&src()));
    let read: Vec<&str> = fields(&server).filter_map(|(name, is_written)| (!is_written).then_some(name)).collect();
    let is_unread = |key: &&str| {
        let code = code_of(&table, key);
        let written: Vec<&str> = fields(&code).filter_map(|(name, is_written)| is_written.then_some(name)).collect();
        written.is_empty() || written.iter().any(|name| !read.contains(name))
    };
    keys.into_iter().filter(is_unread).collect()
}

#[test]
fn every_effective_setting_has_a_reader() {
    let effective = KEYS.iter().filter(|key| matches!(key.class, Class::Honoured(_) | Class::Ensemble(_)));
    let unread = unread(effective.map(|key| key.name));
    assert_eq!(unread, ONLY_CHECKED, "honour the others, or file them as Pointless in src/config/keys.rs");
}

#[test]
fn a_setting_that_is_only_stored_is_found() {
    let ignored = [
        "enableEagerACLCheck",
        "leader.nodelay",
        "follower.nodelay",
        "multiAddress.reachabilityCheckEnabled",
        "multiAddress.reachabilityCheckTimeoutMs",
        "serverCnxnFactory",
    ];
    assert_eq!(unread(ignored), ignored);
}
