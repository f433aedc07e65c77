//! Lists the pages of the manual, which the binary carries.

use std::path::Path;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=deploy/manual");
    list_pages("deploy/manual", "pages.rs");
    list_pages("deploy/manual/codes", "codes.rs");
    list_pages("deploy/manual/alerts", "alerts.rs");
}

/// Writes an array with the name and the text of each Markdown file in `folder`.
fn list_pages(folder: &str, file: &str) {
    let entries = fs::read_dir(folder).expect("the manual is part of the sources");
    let mut names: Vec<String> =
        entries.filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix(".md")?.to_owned())).collect();
    names.sort();
    let row = |name| format!(r#"("{name}", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/{folder}/{name}.md")))"#);
    let rows: Vec<String> = names.iter().map(row).collect();
    let out = env::var_os("OUT_DIR").expect("cargo sets it");
    fs::write(Path::new(&out).join(file), format!("[{}]", rows.join(",\n"))).expect("cargo's folder can be written");
}
