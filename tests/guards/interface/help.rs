//! `help WORD` and the tips after a wrong command line lead where a person meant to go.

use super::{outcome, ringkeeper};

#[track_caller]
fn said(line: &str, code: i32) -> String {
    let (ended, text) = outcome(ringkeeper().args(line.split(' ')));
    assert_eq!(ended, Some(code), "{line}: {text}");
    text
}

#[test]
fn the_word_for_a_task_leads_to_its_page() {
    for (page, words) in [
        ("backup", "restore clone"),
        ("replace-ca", "rotate CA"),
        ("locks", "recipes lock"),
        ("sessions", "watches"),
        ("model", "guarantees acl"),
        ("zkcli", "quota"),
        ("faults", "elections"),
        ("member", "reconfig"),
    ] {
        for word in words.split(' ') {
            let text = said(&format!("help {word}"), 0);
            assert!(text.starts_with(&format!("From `ringkeeper help {page}`")), "{word}: {text}");
            let is_synonym = ["rotate", "recipes"].contains(&word);
            assert!(is_synonym || text.to_lowercase().contains(&word.to_lowercase()), "{page} does not cover {word}");
        }
    }
    assert!(said("help get", 0).contains("Usage: ringkeeper shell cat"));
}

/// The release notes of 0.8.0 promise these words.
#[test]
fn a_topic_that_is_a_section_shows_that_section() {
    for (topic, heading) in [
        ("inspect", "Inspecting a data directory"),
        ("ok-to-stop", "Checking whether a member can stop"),
        ("reload", "Reloading settings"),
    ] {
        let text = said(&format!("help {topic}"), 0);
        assert!(text.contains("From `ringkeeper help") && text.contains(heading), "{topic}: {text}");
    }
}

#[test]
fn other_words_are_searched() {
    for (words, topic) in [("my disk is full", "space"), ("kubernets", "kubernetes"), ("snapCuont", "snapCount")] {
        let text = said(&format!("help {words}"), 1);
        assert!(text.contains(&format!("  ringkeeper help {topic}")), "{words}: {text}");
    }
}

#[test]
fn a_wrong_command_line_gets_the_right_tip() {
    for (line, tip) in [
        ("get /app", "`ringkeeper shell get`"),
        ("--log-level warn restore backup", "`ringkeeper backup restore`"),
        ("version", "`ringkeeper --version`"),
        ("stauts", "`ringkeeper status`"),
        ("rotate", "`ringkeeper help replace-ca`"),
        ("xyzzy", "`ringkeeper --help`"),
        ("backup restor", "'restore'"),
        ("status -o json", "use --json"),
        ("ok-to-stop --wait 60s", "--wait --timeout"),
        ("ok-to-stop --wait=60", "--wait --timeout"),
    ] {
        let text = said(line, 2);
        assert!(text.contains(tip) && text.matches("tip:").count() == 1, "{line}: {text}");
    }
}
