//! `help --write`: writes the whole manual to a directory as man pages and HTML, for packages and web servers.

use std::path::Path;
use std::{fs, io};

use clap::Command;
use pulldown_cmark::{Event, Tag, TagEnd};

use super::{blocks, pages, roff};

const STYLE: &str = ":root{color-scheme:light dark}body{font:1rem/1.5 system-ui;max-width:60rem;margin:auto;padding:1rem}\
                     pre{background:#8882;padding:.75rem}pre,table{display:block;overflow-x:auto}table{border-collapse:collapse}\
                     td,th{border-bottom:1px solid #8884;padding:.3rem .6rem;text-align:left;vertical-align:top}";

pub(super) fn write(dir: &Path) -> io::Result<()> {
    for part in ["man1", "man7", "html"] {
        fs::create_dir_all(dir.join(part))?;
    }
    for (topic, text) in pages::all() {
        fs::write(dir.join(format!("man7/ringkeeper-{topic}.7")), roff::render(topic, &blocks::parse(&text)))?;
        fs::write(dir.join(format!("html/{topic}.html")), html(topic, &text))?;
    }
    let mut root = crate::cli::profile::command();
    root.build();
    write_command(&root, &dir.join("man1"))
}

fn write_command(command: &Command, dir: &Path) -> io::Result<()> {
    clap_mangen::Man::new(command.clone()).date(" ").source(roff::SOURCE).generate_to(dir)?;
    command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set())
        .try_for_each(|subcommand| write_command(subcommand, dir))
}

fn html(topic: &str, markdown: &str) -> String {
    // Drop HTML blocks. They are comments that direct the manual's tests.
    let mut events: Vec<Event<'_>> =
        blocks::events(markdown).filter(|event| !matches!(event, Event::Html(_))).collect();
    let mut rest = events.as_mut_slice();
    while let [event, after @ ..] = rest {
        match event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(after).into()),
            Event::Start(Tag::Link { dest_url, .. }) => {
                if let Some(topic) = pages::topic_of(dest_url) {
                    let fragment = dest_url.find('#').map_or("", |at| &dest_url[at..]);
                    *dest_url = format!("{topic}.html{fragment}").into();
                }
            }
            _ => {}
        }
        rest = after;
    }
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>ringkeeper: {topic}</title><style>{STYLE}</style>\n<nav><a href=\"index.html\">{}</a></nav><main>\n",
        roff::SOURCE
    );
    pulldown_cmark::html::push_html(&mut page, events.into_iter());
    page + "</main></html>\n"
}

/// The link anchor of the heading at the start of `events`.
fn anchor(events: &[Event<'_>]) -> String {
    let mut title = String::new();
    for event in events.iter().take_while(|event| !matches!(event, Event::End(TagEnd::Heading(_)))) {
        if let Event::Text(text) | Event::Code(text) = event {
            title.push_str(text);
        }
    }
    title.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}
