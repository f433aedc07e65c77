//! No relative link or anchor in a Markdown file of the repository is dead. Links to other sites are not followed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// The Markdown files below `folder`, without what tools have put there.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        let is_skipped = ["target", "node_modules"].contains(&&*name) || name.starts_with('.') && name != ".github";
        if entry.file_type().unwrap().is_dir() && !is_skipped {
            found.extend(pages(&path));
        } else if name.ends_with(".md") {
            found.push(path);
        }
    }
    found
}

fn links(markdown: &str) -> Vec<String> {
    let target = |event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url.into_string()),
        _ => None,
    };
    let is_relative = |link: &String| !link.contains("://") && !link.starts_with("mailto:");
    Parser::new_ext(markdown, Options::ENABLE_TABLES).filter_map(target).filter(is_relative).collect()
}

/// The names of a page's headings, as GitHub makes them.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let (mut found, mut title) = (BTreeSet::new(), String::new());
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => title.clear(),
            Event::Text(text) | Event::Code(text) => title.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                let name = title.to_lowercase().replace(' ', "-");
                let name = name.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "");
                let mut numbered = (0..).map(|n| if n == 0 { name.clone() } else { format!("{name}-{n}") });
                found.insert(numbered.find(|name| !found.contains(name)).unwrap());
            }
            _ => {}
        }
    }
    found
}

/// Whether `link` on `page` leads to a file or folder of the repository, and to a heading if it names one.
fn is_alive(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent().unwrap().join(file) };
    let has_anchor = || fs::read_to_string(&target).is_ok_and(|text| anchors(&text).contains(anchor));
    target.canonicalize().is_ok_and(|target| target.starts_with(root())) && (anchor.is_empty() || has_anchor())
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).canonicalize().unwrap()
}

#[test]
fn no_link_is_dead() {
    let (mut dead, mut count) = (Vec::new(), 0);
    for page in pages(&root()) {
        for link in links(&fs::read_to_string(&page).unwrap()) {
            count += 1;
            if !is_alive(&page, &link) {
                dead.push(format!("{}: {link}", page.strip_prefix(root()).unwrap().display()));
            }
        }
    }
    assert!(dead.is_empty(), "dead links:\n{}", dead.join("\n"));
    assert!(count > 100, "only {count} links were found");
}

#[test]
fn dead_links_are_told_from_live_ones() {
    let page = root().join("tuning/tuning.md");
    for link in ["scaling.md", "../deploy", "#the-engine", "../deploy/manual/limits.md#the-console"] {
        assert!(is_alive(&page, link), "{link}");
    }
    for link in ["nothing.md", "#nothing", "../deploy/manual/limits.md#the-engine", "../.."] {
        assert!(!is_alive(&page, link), "{link}");
    }
    assert_eq!(links("[a](a.md) ![b](b.png) `[c](c.md)` <https://example.org/d.md>"), ["a.md", "b.png"]);
    assert_eq!(Vec::from_iter(anchors("# One, `two`\n\n## One two")), ["one-two", "one-two-1"]);
}
