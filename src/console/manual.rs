//! Serves the manual to the console. A page is sent as a JSON tree of elements, because the console's content security
//! policy forbids scripts to insert HTML.

use std::sync::OnceLock;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use pulldown_cmark::{Event, Options, Parser, Tag};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, compute};
use ringkeeper_http::Failure;

/// Every topic with its Markdown.
type Pages = Vec<(&'static str, String)>;

static SOURCE: OnceLock<fn() -> Pages> = OnceLock::new();

/// Registers the function that returns the manual. The pages are embedded in the `ringkeeper` binary, not in this
/// crate.
pub fn offer_manual(pages: fn() -> Pages) {
    SOURCE.get_or_init(|| pages);
}

#[derive(Deserialize)]
pub(super) struct Topic {
    topic: String,
}

pub(super) async fn show(Query(Topic { topic }): Query<Topic>) -> Answer {
    let absent = |why| Failure::new(StatusCode::NOT_FOUND, why);
    let source = SOURCE.get().ok_or_else(|| absent("this program has no manual: use `ringkeeper help`"))?;
    let find = move || source().into_iter().find(|(name, _)| *name == topic).map(|(_, text)| elements(&text));
    let content = compute(find).await.ok_or_else(|| absent("the manual has no such topic"))?;
    Ok(Json(json!({ "content": content })))
}

/// Converts Markdown to elements. Each is a string or `{tag, children}`. A link to a page of the manual also has
/// `topic`.
fn elements(markdown: &str) -> Vec<Value> {
    let (mut open, mut children) = (Vec::new(), Vec::new());
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Start(tag) => open.push((tag, std::mem::take(&mut children))),
            Event::End(_) => {
                let Some((tag, siblings)) = open.pop() else { continue };
                let inside = std::mem::replace(&mut children, siblings);
                children.extend(element(&tag, inside));
            }
            Event::Text(text) => children.push(json!(&*text)),
            Event::Code(text) => children.push(json!({ "tag": "code", "children": [&*text] })),
            Event::SoftBreak | Event::HardBreak => children.push(json!(" ")),
            _ => {}
        }
    }
    children
}

/// Converts one element, or returns `None` to omit it. Pictures are omitted because the binary does not contain them.
/// So is a table with only a header row, which the manual uses to lay out pictures.
fn element(tag: &Tag<'_>, children: Vec<Value>) -> Option<Value> {
    let name = match tag {
        Tag::Image { .. } | Tag::HtmlBlock => return None,
        Tag::Table(_) if children.len() < 2 => return None,
        Tag::Link { dest_url, .. } => {
            let file = dest_url.split('#').next().and_then(|it| it.rsplit('/').next());
            let topic = file.and_then(|it| it.strip_suffix(".md")).filter(|_| !dest_url.contains("://"));
            return Some(json!({ "tag": "span", "topic": topic, "children": children }));
        }
        Tag::Heading { level, .. } => &level.to_string(),
        Tag::Paragraph => "p",
        Tag::CodeBlock(_) => "pre",
        Tag::List(Some(_)) => "ol",
        Tag::List(None) => "ul",
        Tag::Item => "li",
        Tag::Table(_) => "table",
        Tag::TableHead | Tag::TableRow => "tr",
        Tag::TableCell => "td",
        Tag::Emphasis => "em",
        Tag::Strong => "strong",
        _ => "div",
    };
    Some(json!({ "tag": name, "children": children }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_name_topics_and_neither_html_nor_pictures_go_out() {
        let page = "# A\n\n<!-- given: server -->\n\n| ![x](x.webp) |\n|---|\n\n[b](../b.md#c)[d](https://e/d.md)";
        let link = |text, topic| json!({ "tag": "span", "topic": topic, "children": [text] });
        let links = json!({ "tag": "p", "children": [link("b", Some("b")), link("d", None)] });
        assert_eq!(elements(page), [json!({ "tag": "h1", "children": ["A"] }), links]);
    }
}
