//! The laws of the source tree, as tests: layering, no hidden clocks or files in the pure layers, `unsafe` only
//! in `runtime/`, an opening comment in every file.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Folders under `src/`, lowest layer first. A folder may use only folders of lower layers.
const LAYERS: &[&[&str]] = &[
    &["base"],
    &["codec", "tls", "sasl"],
    &["tree", "watch", "session", "journal"],
    &["mail", "prep", "zab", "snapshot"],
    &["shard", "replica", "admin"],
    &["storage"],
    &["runtime", "control", "console", "sim", "bench", "convert", "config", "client", "cli"],
    &["operate", "shell"],
];

/// Siblings that may lean on each other all the same, each with its reason.
const EXCEPTIONS: &[(&str, &str)] = &[
    // A four-letter word is answered by the machine it reached, rendered by admin from a report.
    ("shard", "admin"),
    ("replica", "admin"),
    // The command line wires the tools together; drivers read the configuration.
    ("cli", "bench"),
    ("cli", "config"),
    ("cli", "convert"),
    ("cli", "runtime"),
    ("runtime", "config"),
    ("control", "config"),
    // The driver starts the control thread, whose `snapshot` and `restore` speak Apache's format.
    ("runtime", "control"),
    ("control", "convert"),
    // A start compares its data with Apache's files beside it.
    ("runtime", "convert"),
    // The driver puts the console on the control thread. It asks the other members as a tool does.
    ("runtime", "console"),
    ("console", "control"),
    ("console", "config"),
    ("console", "client"),
    // Tools reach a server through one client. It borrows the system's Kerberos and chance.
    ("bench", "client"),
    ("client", "runtime"),
];

fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a source folder can be listed") {
        let path = entry.expect("a directory entry can be read").path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn src() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn benches() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("benches")
}

fn layer_of(folder: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&folder))
}

/// The folder of `src/` a file lives in; `None` for `lib.rs` and `main.rs`.
fn folder_of(path: &Path) -> Option<String> {
    let inside = path.strip_prefix(src()).expect("a path below src");
    (inside.components().count() > 1)
        .then(|| inside.components().next().unwrap().as_os_str().to_string_lossy().into_owned())
}

/// Every `crate::folder` a file names, outside comments.
fn used_folders(text: &str) -> Vec<(usize, String)> {
    let mut used = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or("");
        for part in code.split("crate::").skip(1) {
            let name: String = part.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            if !name.is_empty() {
                used.push((number + 1, name));
            } else if let Some(list) = part.strip_prefix('{') {
                for item in list.split(',') {
                    let name: String = item.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                    used.push((number + 1, name));
                }
            }
        }
    }
    used
}

#[test]
fn every_folder_uses_only_layers_below_it() {
    let mut broken = Vec::new();
    for path in sources(&src()) {
        let Some(folder) = folder_of(&path) else { continue };
        let layer = layer_of(&folder).unwrap_or_else(|| panic!("src/{folder} has no layer in tests/tidy.rs"));
        for (line, used) in used_folders(&fs::read_to_string(&path).unwrap()) {
            let Some(used_layer) = layer_of(&used) else { continue };
            let allowed =
                used == folder || used_layer < layer || EXCEPTIONS.contains(&(folder.as_str(), used.as_str()));
            if !allowed {
                broken.push(format!("{}:{line}: {folder} must not use {used}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "layering is broken:\n{}", broken.join("\n"));
}

#[test]
fn the_pure_layers_have_no_hands() {
    const FORBIDDEN: &[&str] = &[
        "std::net::Tcp",
        "std::fs",
        "std::thread",
        "Instant::now",
        "SystemTime",
        "async fn",
        "glommio",
        "rand::",
        "std::collections::HashMap",
        "std::collections::HashSet",
    ];
    let mut broken = Vec::new();
    for path in sources(&src()) {
        let Some(folder) = folder_of(&path) else { continue };
        if layer_of(&folder).is_none_or(|layer| layer >= 5) {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        for (number, line) in text.lines().enumerate() {
            let code = line.split("//").next().unwrap_or("");
            for word in FORBIDDEN.iter().filter(|word| code.contains(**word)) {
                broken.push(format!("{}:{}: {word}", path.display(), number + 1));
            }
        }
    }
    assert!(broken.is_empty(), "pure layers reach outside:\n{}", broken.join("\n"));
}

#[test]
fn unsafe_stays_in_the_runtime() {
    let mut broken = Vec::new();
    for path in sources(&src()) {
        if folder_of(&path).as_deref() == Some("runtime") {
            continue;
        }
        for (number, line) in fs::read_to_string(&path).unwrap().lines().enumerate() {
            let code = line.split("//").next().unwrap_or("");
            if code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "unsafe") {
                broken.push(format!("{}:{}", path.display(), number + 1));
            }
        }
    }
    assert!(broken.is_empty(), "unsafe outside src/runtime:\n{}", broken.join("\n"));
}

#[test]
fn every_file_says_what_it_is_and_leaves_no_chores() {
    let mut broken = Vec::new();
    for path in sources(&src()).into_iter().chain(sources(&benches())) {
        let text = fs::read_to_string(&path).unwrap();
        if !text.starts_with("//!") {
            broken.push(format!("{}: no opening comment", path.display()));
        }
        for word in ["FIX".to_owned() + "ME", "todo".to_owned() + "!(", "unimple".to_owned() + "mented!("] {
            if text.contains(&word) {
                broken.push(format!("{}: {word}", path.display()));
            }
        }
        let lines = text.lines().count();
        if lines > 600 {
            broken.push(format!("{}: {lines} lines; look for the second idea hiding inside", path.display()));
        }
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

/// Where the facts stand that comments cite, by the word before their ids. An id is a row of a table there, a chapter or an item.
const FACTS: &[(&str, &str)] = &[
    ("parity ", "tests/parity/zookeeper.md"),
    ("disk formats ", "src/convert/disk.md"),
    ("quorum ", "src/zab/quorum.md"),
    ("invariant ", "src/sim/invariants.md"),
    ("invariants ", "src/sim/invariants.md"),
];

/// The ids a text begins with: "W-07, W-08 and 8.1)" has W-07, W-08 and, as the chapter, 8.
fn cited(text: &str) -> Vec<&str> {
    let mut ids = Vec::new();
    for word in text.split(' ').filter(|word| !["and", "to", "or"].contains(word)) {
        let bare = word.trim_end_matches(|end: char| !end.is_ascii_digit());
        let id = bare.split('.').next().unwrap_or("");
        let (letters, number) = id.split_once('-').unwrap_or(("", id));
        if letters.len() > 3 || !letters.chars().all(|c| c.is_ascii_uppercase()) || number.parse::<u16>().is_err() {
            break;
        }
        ids.push(id);
        if !["", ","].contains(&&word[bare.len()..]) {
            break;
        }
    }
    ids
}

#[test]
fn every_fact_that_is_cited_is_written_down() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut broken, mut count) = (Vec::new(), 0);
    for (word, file) in FACTS {
        let facts = fs::read_to_string(root.join(file)).unwrap();
        for path in sources(&src()) {
            let text = fs::read_to_string(&path).unwrap();
            for id in text.split(word).skip(1).flat_map(|after| cited(after.lines().next().unwrap_or(""))) {
                count += 1;
                let places = [format!("| {id} |"), format!("# {id}."), format!("## {id}."), format!("{id}. **")];
                if !facts.lines().any(|line| places.iter().any(|place| line.starts_with(place))) {
                    broken.push(format!("{}: {word}{id} is not in {file}", path.display()));
                }
            }
        }
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
    assert!(count > 100, "{count} citations were found");
}

/// The codes in a text: `RK` and four digits.
fn codes(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric());
    words.filter(|word| word.len() == 6 && word.strip_prefix("RK").is_some_and(|rest| rest.parse::<u16>().is_ok()))
}

#[test]
fn every_warning_has_a_code_and_every_code_is_explained_once() {
    let (mut broken, mut used, mut explained) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for path in sources(&src()).into_iter().filter(|path| !is_test(path)) {
        let text = fs::read_to_string(&path).unwrap();
        let lines: Vec<&str> = text.lines().take(production(&text).count()).collect();
        for (at, line) in lines.iter().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//")) {
            used.extend(codes(line).map(str::to_owned));
            let Some((_, rest)) = line.split_once("warn!(").or(line.split_once("error!(")) else { continue };
            let first = if rest.is_empty() { lines[at + 1].trim_start() } else { rest };
            if !first.starts_with("code") {
                broken.push(format!("{}:{}: the first field must be a code", path.display(), at + 1));
            }
        }
    }
    for page in fs::read_dir(src().with_file_name("deploy/manual/codes")).unwrap() {
        let text = fs::read_to_string(page.unwrap().path()).unwrap();
        for code in text.lines().filter(|line| line.starts_with("## ")).flat_map(codes) {
            if !explained.insert(code.to_owned()) {
                broken.push(format!("{code} is explained twice"));
            }
        }
    }
    broken.extend(used.difference(&explained).map(|code| format!("{code} is not in deploy/manual/codes")));
    broken.extend(explained.difference(&used).map(|code| format!("{code} is explained, and nothing says it")));
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

/// Files that sync or rename without `storage/durable.rs`, each with its reason.
const SYNCS: &[(&str, &str)] = &[
    // A zoo.cfg that is mounted into a container cannot be renamed.
    ("runtime/lists.rs", "sync_all("),
    // Writes into a file that has its name, or keeps its temporary one.
    ("runtime/journal_file.rs", "sync_data("),
    ("runtime/snapshot_file.rs", "sync_data("),
    ("runtime/notes.rs", "sync_data("),
    ("runtime/packer.rs", "sync_data("),
    // It is read back from the disk before it gets its name.
    ("runtime/packer.rs", "sync_all("),
    // Names that a crash may take back: forceSync=no, the audit log's rotation, `*.damaged`.
    ("runtime/journal_file.rs", "fs::rename("),
    ("runtime/audit.rs", "fs::rename("),
    ("runtime/chores.rs", "fs::rename("),
];

#[test]
fn files_are_made_durable_in_one_place() {
    let mut broken = Vec::new();
    for path in sources(&src()).into_iter().filter(|path| !is_test(path) && !path.ends_with("storage/durable.rs")) {
        for (number, line) in production(&fs::read_to_string(&path).unwrap()) {
            for call in ["fs::rename(", "renameat", "sync_all(", "sync_data(", "fsync(", "fdatasync("] {
                if line.contains(call) && !SYNCS.iter().any(|(file, allowed)| path.ends_with(file) && call == *allowed)
                {
                    broken.push(format!("{}:{number}: {call}", path.display()));
                }
            }
        }
    }
    assert!(broken.is_empty(), "use storage::durable:\n{}", broken.join("\n"));
}

/// Rooms inside a folder: the files of the first name nothing of the second.
const ROOMS: &[(&str, &str)] = &[
    // What every server has does not know that there may be others.
    ("replica/core", "member"),
    // A disk is read for whoever asks.
    ("replica/recovery", "core"),
    ("replica/recovery", "member"),
];

#[test]
fn no_room_looks_into_one_that_leans_on_it() {
    let mut broken = Vec::new();
    for (room, other) in ROOMS {
        for path in sources(&src().join(room)) {
            let text = fs::read_to_string(&path).unwrap();
            for (number, line) in production(&text) {
                if line.contains(&format!("{other}::")) || line.contains(&format!("::{other}")) {
                    broken.push(format!("{}:{number}: {room} must not know {other}", path.display()));
                }
            }
        }
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

/// The lines of a file outside comments and tests, with their numbers.
fn production(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let tests = text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len());
    text[..tests].lines().enumerate().map(|(number, line)| (number + 1, line.split("//").next().unwrap_or("")))
}

fn is_test(path: &Path) -> bool {
    path.components().any(|part| part.as_os_str() == "tests")
        || path.file_stem().is_some_and(|stem| {
            stem.to_string_lossy().contains("test") || ["grid", "election_sim"].iter().any(|it| stem == *it)
        })
}

/// Beyond this a struct has a second one hiding inside.
const FIELDS_MAX: usize = 25;

/// Beyond this a function cannot be read at once.
const FUNCTION_LINES_MAX: usize = 80;

/// Those that are larger, and how large they may be. The numbers only fall.
const LARGE: &[(&str, usize)] = &[
    // Tables: what an operator may set, what a night is drawn from, which operation is answered how.
    ("config/quorum::QuorumConfig", usize::MAX),
    ("sim/cluster/plan::Plan", usize::MAX),
    ("shard/serve::answer", usize::MAX),
];

#[test]
fn structs_and_functions_can_be_read_at_once() {
    let mut broken = Vec::new();
    for path in sources(&src()).into_iter().filter(|path| !is_test(path)) {
        let text = fs::read_to_string(&path).unwrap();
        for (number, name, size, max) in items(&text) {
            let place = format!("{}::{name}", path.strip_prefix(src()).unwrap().with_extension("").display());
            let known = LARGE.iter().find(|(known, _)| *known == place);
            let max = known.map_or(max, |(_, size)| *size);
            if size > max {
                broken.push(format!(
                    "{}:{number}: {place} has {size} lines or fields, {max} are allowed",
                    path.display()
                ));
            }
        }
    }
    assert!(broken.is_empty(), "look for the second idea hiding inside:\n{}", broken.join("\n"));
}

/// Structs with the number of their fields, functions with the number of their lines, and how many there may be.
fn items(text: &str) -> Vec<(usize, String, usize, usize)> {
    let mut found = Vec::new();
    let lines: Vec<(usize, &str)> = production(text).collect();
    for (at, (number, line)) in lines.iter().enumerate() {
        let words: Vec<&str> = line.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let Some(kind) = words.iter().position(|word| ["struct", "fn"].contains(word)) else { continue };
        let indent = line.len() - line.trim_start().len();
        let end = format!("{}}}", " ".repeat(indent));
        // Whatever has no body ends on its own line.
        let body =
            lines[at..].iter().position(|(_, line)| *line == end || (line.ends_with(';') && line.len() < indent + 4));
        let Some(length) = body.filter(|_| !line.trim_end().ends_with([';', '}'])) else { continue };
        let is_field = |line: &str| {
            let is_inside = line.len() - line.trim_start().len() == indent + 4;
            is_inside && line.trim_end().ends_with(',') && line.contains(": ")
        };
        let (size, max) = match words[kind] {
            "fn" => (length + 1, FUNCTION_LINES_MAX),
            _ => (lines[at..at + length].iter().filter(|(_, line)| is_field(line)).count(), FIELDS_MAX),
        };
        found.push((*number, words[kind + 1].to_owned(), size, max));
    }
    found
}

/// Files of one room of the replica that call each other, each pair with its reason. The list only gets shorter.
const MUTUAL: &[(&str, &str, &str)] = &[
    // `order` shows a write from the request to the log on one page. Two kinds of request leave it, and come back to be logged.
    ("core", "multi", "order"),
    ("core", "order", "sessions"),
    // A new history reaches the disk as a snapshot. If that one fails, the server stops.
    ("core", "past", "snapshots"),
    ("core", "mod", "snapshots"),
    // The roles are a circle: each is entered from `roles`, and ends by going back there.
    ("member", "dialling", "roles"),
    ("member", "leading", "roles"),
    ("member", "roles", "voting"),
    // Requests go up, and their answers come down the same way.
    ("member", "forwarding", "mastering"),
    ("member", "leading", "teaching"),
];

/// The methods of `Core` or `Member` that a file defines, and those that it calls.
fn methods(text: &str) -> (Vec<&str>, Vec<&str>) {
    let (mut defined, mut called, mut is_inside) = (Vec::new(), Vec::new(), false);
    for (_, line) in production(text) {
        is_inside = ["impl Core {", "impl Member {"].contains(&line) || is_inside && line != "}";
        if is_inside {
            let names = |before| line.split(before).skip(1).filter_map(|rest| Some(rest.split_once(['(', '<'])?.0));
            defined.extend(names(" fn "));
            called.extend(names("self."));
        }
    }
    (defined, called)
}

#[test]
fn no_file_of_the_replica_calls_back_into_its_caller() {
    let mut found = Vec::new();
    for room in ["core", "member"] {
        let paths = sources(&src().join("replica").join(room));
        let texts: Vec<String> = paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
        let files: Vec<_> = texts.iter().map(|text| methods(text)).collect();
        let calls = |from: usize, to: usize| files[from].1.iter().any(|name| files[to].0.contains(name));
        let name = |at: usize| paths[at].file_stem().unwrap().display();
        for one in 0..files.len() {
            let others = (one + 1..files.len()).filter(|other| calls(one, *other) && calls(*other, one));
            found.extend(others.map(|other| format!("{room}: {} and {}", name(one), name(other))));
        }
    }
    let mut known: Vec<String> = MUTUAL.iter().map(|(room, one, other)| format!("{room}: {one} and {other}")).collect();
    known.sort();
    assert_eq!(found, known);
}
