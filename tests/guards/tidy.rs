//! The rules of the source tree that the compiler cannot hold. src/ARCHITECTURE.md has those that it does.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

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

/// The names of the workspace's members, without `ringkeeper-`.
fn crates() -> Vec<String> {
    let folders = fs::read_dir(src()).unwrap().map(|entry| entry.unwrap().path());
    let members = folders.filter(|folder| folder.join("Cargo.toml").exists());
    let names: Vec<String> = members.map(|folder| folder.file_name().unwrap().display().to_string()).collect();
    assert!(names.len() > PURE.len());
    names
}

/// The lines of one table of a TOML file, without comments. The file's path begins in `src`.
fn table(file: &str, name: &str) -> Vec<String> {
    let text = fs::read_to_string(src().join(file)).unwrap();
    let lines = text.lines().skip_while(|line| *line != format!("[{name}]")).skip(1);
    let lines = lines.take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

/// The crates without a clock, a file, a socket or a thread.
const PURE: &[&str] = &["wire", "auth", "state", "history", "zab", "machines", "sim"];

/// The packages that they may use, for computing alone. src/ARCHITECTURE.md has the exception for TLS.
const COMPUTING: &str = "base64 bytes cbc crc32c crc32fast der des digest foldhash hashbrown hex hmac md-5 memchr p12-keystore p256 p384 \
    p521 pkcs12 rc2 rcgen regex-lite rustls rustls-webpki serde serde_json sha1 sha2 sha3 shlex smallvec subtle thiserror time tracing \
    triomphe x509-parser zerocopy";

#[test]
fn the_pure_crates_depend_on_no_runtime() {
    for name in PURE {
        let root = fs::read_to_string(src().join(name).join("lib.rs")).unwrap();
        let forbidden = "#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]";
        assert!(root.lines().any(|line| line == forbidden), "src/{name}/lib.rs lacks {forbidden}");
        let dependencies = table(&format!("{name}/Cargo.toml"), "dependencies");
        assert!(!dependencies.is_empty());
        for line in dependencies {
            let used = line.split(['.', ' ']).next().unwrap();
            let is_pure = match used.strip_prefix("ringkeeper-") {
                Some(ours) => PURE.contains(&ours),
                None => COMPUTING.split(' ').any(|known| known == used),
            };
            assert!(is_pure, "the pure crate {name} depends on {used}");
        }
    }
}

/// A test that is neither a module nor a program would silently not run.
#[test]
fn every_test_file_is_a_module_or_a_program() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let manifest = fs::read_to_string(root.join("Cargo.toml")).unwrap();
    for kind in ["blackbox", "components", "guards", "simulated"] {
        let folder = root.join("tests").join(kind);
        let main = folder.join("main.rs");
        let modules = fs::read_to_string(&main).unwrap();
        for path in sources(&folder).into_iter().filter(|path| *path != main) {
            let module = if path.ends_with("mod.rs") { path.parent().unwrap() } else { &path };
            if module.parent() == Some(&folder) || path.ends_with("main.rs") {
                let is_module = modules.contains(&format!("mod {};", module.file_stem().unwrap().display()));
                let is_program = manifest.contains(&format!("path = {:?}", path.strip_prefix(root).unwrap()));
                assert!(
                    is_module || is_program,
                    "{} is neither in {} nor in Cargo.toml",
                    path.display(),
                    main.display()
                );
            }
        }
    }
}

#[test]
fn unsafe_stays_in_the_server_and_in_sys() {
    for path in sources(&src()) {
        let may = path.starts_with(src().join("server")) || path.starts_with(src().join("sys"));
        let text = fs::read_to_string(&path).unwrap();
        let allows = text.lines().any(|line| line.contains("unsafe_code") && !line.starts_with("#![forbid("));
        assert!(may || !allows, "{} allows unsafe code", path.display());
    }
}

#[test]
fn a_release_has_neither_the_simulator_nor_helpers_for_tests() {
    for name in crates().iter().map(String::as_str).chain([".."]) {
        for line in table(&format!("{name}/Cargo.toml"), "dependencies") {
            // With this feature anybody could make a `Durable`.
            assert!(!line.contains("testing"), "{name}: {line}");
            assert!(!line.starts_with("ringkeeper-sim"), "{name}: {line}");
        }
    }
}

/// `cargo package` copies the file behind a symbolic link.
#[test]
fn every_crate_has_its_licence_and_what_crates_io_shows() {
    let licence = fs::read(src().join("../LICENSE")).unwrap();
    for name in crates().into_iter().chain(["..".to_owned()]) {
        assert!(fs::read(src().join(&name).join("LICENSE")).is_ok_and(|it| it == licence), "{name} lacks LICENSE");
        let package = table(&format!("{name}/Cargo.toml"), "package");
        for key in ["description", "license", "readme", "keywords", "categories", "rust-version"] {
            assert!(package.iter().any(|line| line.starts_with(key)), "{name} lacks {key}");
        }
    }
}

/// A crate that `optimized.toml` does not name would not be optimized at all.
#[test]
fn every_crate_has_the_workspaces_lints_and_a_level_in_each_profile() {
    let profile = table("../tests/runner/optimized.toml", "profile.dev.package");
    for name in crates() {
        assert_eq!(table(&format!("{name}/Cargo.toml"), "lints"), ["workspace = true"], "{name}");
        let is_its = |line: &String| line.split(['.', ' ']).next() == Some(&format!("ringkeeper-{name}"));
        assert!(profile.iter().any(is_its), "{name} is not in {profile:?}");
    }
}

/// The workspace's members set `doctest = false`, because an empty run of rustdoc takes time too.
#[test]
fn no_example_stands_where_it_is_not_tested() {
    let untested = |name: &String| table(&format!("{name}/Cargo.toml"), "lib").contains(&"doctest = false".to_owned());
    for path in crates().into_iter().filter(untested).flat_map(|name| sources(&src().join(name))) {
        let text = fs::read_to_string(&path).unwrap();
        let comments =
            text.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
        for language in comments.filter_map(|comment| comment.trim().strip_prefix("```")).step_by(2) {
            assert!(!["", "rust", "no_run"].contains(&language), "{}: remove `doctest = false`", path.display());
        }
    }
}

/// A level that only saves compile time must not reach the shipped binary.
#[test]
fn lto_inherits_no_level_of_a_package_from_release() {
    let levels = |profile: &str| {
        let lines = table("../Cargo.toml", &format!("profile.{profile}.package"));
        BTreeSet::from_iter(lines.iter().filter_map(|line| Some(line.split_once(".opt-level")?.0.to_owned())))
    };
    assert_eq!(&levels("release") - &levels("lto"), BTreeSet::from(["ringkeeper-sim".to_owned()]));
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

/// The rules that a text cites: "rules O2, L7 and E1 to E6" has O2, L7, E1 and E6.
fn cited_rules(text: &str) -> Vec<&str> {
    let is_id = |id: &&str| id.starts_with(|c: char| c.is_ascii_uppercase()) && id[1..].parse::<u8>().is_ok();
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !["", "and", "or", "to"].contains(word));
    let words = Vec::from_iter(words);
    let lists = words.split(|word| ["rule", "rules", "Rule", "Rules"].contains(word)).skip(1);
    lists.flat_map(|list| list.iter().copied().take_while(is_id)).collect()
}

#[test]
fn every_rule_has_its_own_id_and_every_cited_rule_exists() {
    let pages = ["zab/elections.md", "zab/links.md", "zab/sessions.md"];
    let mut rules = BTreeSet::new();
    for page in pages {
        let text = fs::read_to_string(src().join(page)).unwrap();
        let titles = text.lines().filter_map(|line| Some(line.strip_prefix("- **")?.split_once(".**")?.0));
        for id in titles.filter(|title| title.ends_with(|c: char| c.is_ascii_digit())) {
            assert!(rules.insert(id.to_owned()), "{page} defines rule {id} again");
        }
    }
    let pages = pages.into_iter().chain(["ARCHITECTURE.md", "zab/quorum.md", "sim/invariants.md"]);
    let mut count = 0;
    for path in [src(), src().join("../tests")].iter().flat_map(|it| sources(it)).chain(pages.map(|it| src().join(it)))
    {
        for id in cited_rules(&fs::read_to_string(&path).unwrap()) {
            count += 1;
            assert!(rules.contains(id), "{} cites rule {id}, which does not exist", path.display());
        }
    }
    assert!(count > 100, "{count} citations were found");
}

#[test]
fn every_source_file_that_is_cited_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files: Vec<PathBuf> =
        [src(), benches(), root.join("tests")].iter().flat_map(|folder| sources(folder)).collect();
    let pages = FACTS.iter().map(|(_, page)| *page).chain(["src/ARCHITECTURE.md", "deploy/manual/differences.md"]);
    let mut broken = BTreeSet::new();
    for path in sources(&src()).into_iter().chain(pages.map(|page| root.join(page))) {
        let text = fs::read_to_string(&path).unwrap();
        let is_page = path.extension().is_some_and(|it| it == "md");
        let prose = text.lines().filter_map(|line| if is_page { Some(line) } else { Some(line.split_once("//")?.1) });
        let words = prose.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"_/.".contains(c)));
        for name in words.map(|word| word.trim_matches(['.', '/'])).filter(|word| word.ends_with(".rs")) {
            if !files.iter().any(|file| file.ends_with(name)) {
                broken.insert(format!("{}: {name}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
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
            let mut fields = [rest].into_iter().chain(lines[at + 1..].iter().map(|line| line.trim_start()));
            let first = fields.find(|field| !field.is_empty() && !field.starts_with("target:"));
            if !first.is_some_and(|field| field.starts_with("code")) {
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

/// Files that sync or rename without `sys/durable.rs`, each with its reason.
const SYNCS: &[(&str, &str)] = &[
    // A zoo.cfg that is mounted into a container cannot be renamed.
    ("server/disk/dynamic_config.rs", "sync_all("),
    // Writes into a file that has its name, or keeps its temporary one.
    ("server/disk/journal_file.rs", "sync_data("),
    ("server/disk/bulk_file.rs", "sync_data("),
    ("server/disk/progress.rs", "sync_data("),
    // It is read back from the disk before it gets its name.
    ("server/disk/packer.rs", "sync_all("),
    // Names that a crash may take back: forceSync=no, and the audit log's rotation.
    ("server/disk/new_segment.rs", "fs::rename("),
    ("server/disk/audit_log.rs", "fs::rename("),
];

#[test]
fn files_are_made_durable_in_one_place() {
    let mut broken = Vec::new();
    for path in sources(&src()).into_iter().filter(|path| !is_test(path) && !path.ends_with("sys/durable.rs")) {
        for (number, line) in production(&fs::read_to_string(&path).unwrap()) {
            for call in ["fs::rename(", "renameat", "sync_all(", "sync_data(", "fsync(", "fdatasync("] {
                if line.contains(call) && !SYNCS.iter().any(|(file, allowed)| path.ends_with(file) && call == *allowed)
                {
                    broken.push(format!("{}:{number}: {call}", path.display()));
                }
            }
        }
    }
    assert!(broken.is_empty(), "use ringkeeper_sys::durable:\n{}", broken.join("\n"));
}

/// Clippy's list of forbidden methods applies only to the pure crates, so it cannot hold this rule.
#[test]
fn standard_output_has_one_writer() {
    let exempt = ["sys/output.rs", "server/build.rs", "sim", "zab/sessions/models"].map(|it| src().join(it));
    let mut broken = Vec::new();
    for path in sources(&src()).iter().filter(|path| !is_test(path) && !exempt.iter().any(|it| path.starts_with(it))) {
        for (number, line) in production(&fs::read_to_string(path).unwrap()) {
            if ["stdout()", "io::stdout", "print!(", "println!("].iter().any(|call| line.contains(call)) {
                broken.push(format!("{}:{number}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "use ringkeeper_sys::output:\n{}", broken.join("\n"));
}

/// Inside a crate: the files of a folder name none of these modules.
const APART: &[(&str, &[&str])] = &[
    ("wire/base", &["codec"]),
    ("auth/sasl", &["tls"]),
    ("auth/tls", &["sasl"]),
    ("state/journal", &["session", "tree", "watch", "mail", "prep", "snapshot"]),
    ("state/session", &["journal", "tree", "watch", "mail", "prep", "snapshot"]),
    ("state/tree", &["journal", "session", "watch", "mail", "prep", "snapshot"]),
    ("state/watch", &["journal", "session", "tree", "mail", "prep", "snapshot"]),
    // The machines know each other by mail alone.
    ("machines/shard", &["replica"]),
    ("machines/replica", &["shard"]),
    // What every server has does not know that there may be others.
    ("machines/replica/core", &["member"]),
    // A disk is read for whoever asks.
    ("machines/replica/recovery", &["core", "member"]),
    // What commands share is outside the shell.
    ("tools/backup", &["shell"]),
    ("tools/ensemble", &["shell", "status"]),
    ("tools/history", &["shell"]),
    ("tools/znodes", &["shell"]),
];

#[test]
fn no_folder_uses_one_that_depends_on_it() {
    let mut broken = Vec::new();
    for (folder, others) in APART {
        for path in sources(&src().join(folder)) {
            for (number, line) in production(&fs::read_to_string(&path).unwrap()) {
                let is_ours = |word: &&str| word.starts_with("crate::") || word.starts_with("super::");
                let paths = line.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).filter(is_ours);
                // Behind `super::` may stand a file of the folder itself that has another folder's name.
                let is_other =
                    |name: &&str| others.contains(name) && !src().join(format!("{folder}/{name}.rs")).exists();
                let first = |path: &'_ str| {
                    let mut names = path.split("::").skip_while(|name| ["crate", "super"].contains(name));
                    names.by_ref().take(2).find(is_other).map(str::to_owned)
                };
                broken.extend(paths.filter_map(first).map(|other| format!("{}:{number}: {other}", path.display())));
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
        || path.file_stem().is_some_and(|stem| stem.to_string_lossy().contains("test") || stem == "grid")
}

/// Beyond this a function cannot be read at once.
const FUNCTION_LINES_MAX: usize = 80;

/// Which operation is answered how: a table.
const LONG: &[&str] = &["machines/shard/reads/serve::answer"];

#[test]
fn functions_can_be_read_at_once() {
    let mut broken = Vec::new();
    for path in sources(&src()).into_iter().filter(|path| !is_test(path)) {
        for (number, name, length) in functions(&fs::read_to_string(&path).unwrap()) {
            let place = format!("{}::{name}", path.strip_prefix(src()).unwrap().with_extension("").display());
            if length > FUNCTION_LINES_MAX && !LONG.contains(&&*place) {
                broken.push(format!("{}:{number}: {name} has {length} lines", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "look for the second idea hiding inside:\n{}", broken.join("\n"));
}

/// The line number, name and length of each function.
fn functions(text: &str) -> Vec<(usize, String, usize)> {
    let mut found = Vec::new();
    let lines: Vec<(usize, &str)> = production(text).collect();
    for (at, (number, line)) in lines.iter().enumerate() {
        let words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
        let Some(name) = words.skip_while(|word| *word != "fn").nth(1) else { continue };
        if line.starts_with("type ") {
            continue; // The type of a function pointer has no body.
        }
        let indent = line.len() - line.trim_start().len();
        let end = format!("{}}}", " ".repeat(indent));
        // Whatever has no body ends on its own line.
        let body =
            lines[at..].iter().position(|(_, line)| *line == end || (line.ends_with(';') && line.len() < indent + 4));
        if let Some(length) = body.filter(|_| !line.trim_end().ends_with([';', '}'])) {
            found.push((*number, name.to_owned(), length + 1));
        }
    }
    found
}
