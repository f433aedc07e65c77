//! What members of an ensemble say to each other, told in stories: `*.txt` beside this file, each a bad night.
//!
//! `cargo test --test zab` plays them and compares; with `UPDATE=1` it writes what it finds, to be read as a diff.

mod client;
mod deeds;
mod disk;
mod paper;
mod properties;
mod script;
mod stage;
mod telling;
mod ttl;
mod wire;

use std::fs;
use std::path::{Path, PathBuf};

/// The stories, by name.
fn stories() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/simulated/zab");
    let files = fs::read_dir(folder).expect("the stories' folder").map(|entry| entry.expect("a file").path());
    let mut stories: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|it| it == "txt")).collect();
    stories.sort();
    stories
}

#[test]
fn every_story_goes_as_it_is_told() {
    let is_updating = std::env::var_os("UPDATE").is_some();
    let mut different = Vec::new();
    for path in stories() {
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let story = fs::read_to_string(&path).expect("a story");
        let (told, deeds) = script::play(&story);
        // Whatever it is about, it keeps the promises of the paper.
        paper::judge(&deeds).unwrap_or_else(|why| panic!("{name}: {why}\n{told}"));
        if told != story {
            let line = told.lines().zip(story.lines()).take_while(|(told, story)| told == story).count();
            let at = |text: &str| text.lines().nth(line).unwrap_or("(the end)").to_owned();
            different.push(format!("{name}:{}: told {:?}, goes {:?}", line + 1, at(&story), at(&told)));
            if is_updating {
                fs::write(&path, told).expect("the story can be written");
            }
        }
    }
    assert!(different.is_empty() || is_updating, "UPDATE=1 writes them anew:\n{}", different.join("\n"));
}
