//! Serves the manual to the console. A page is sent as a JSON tree of elements, because the console's content security
//! policy forbids scripts to insert HTML.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use pulldown_cmark::{Event, Options, Parser, Tag};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, compute};
use ringkeeper_http::Failure;

/// The manual is embedded in the `ringkeeper` binary, not in this crate.
#[derive(Clone, Copy)]
pub struct Manual {
    /// Every topic with its Markdown.
    pub pages: fn() -> Vec<(&'static str, String)>,
    /// The topic that a link leads to, unless it leaves the manual or stays on its page.
    pub topic_of: fn(&str) -> Option<&str>,
}

static MANUAL: OnceLock<Manual> = OnceLock::new();

pub fn offer_manual(manual: Manual) {
    MANUAL.get_or_init(|| manual);
}

#[derive(Deserialize)]
pub(super) struct Topic {
    topic: String,
}

pub(super) async fn show(Query(Topic { topic }): Query<Topic>) -> Answer {
    let absent = |why| Failure::new(StatusCode::NOT_FOUND, why);
    let manual = *MANUAL.get().ok_or_else(|| absent("this program has no manual: use `ringkeeper help`"))?;
    compute(move || manual.find(&topic)).await.map(Json).ok_or_else(|| absent("the manual has no such topic"))
}

impl Manual {
    /// The `content` of a page. For a code such as RK4006, that is the page of all codes, and `anchor` is its section.
    fn find(&self, topic: &str) -> Option<Value> {
        let code = topic.strip_prefix("RK");
        let (name, text) = (self.pages)().into_iter().find(|(name, _)| *name == code.map_or(topic, |_| "codes"))?;
        let mut page = Page { manual: self, topic: name, anchors: BTreeSet::new() };
        let content = page.elements(&text);
        let anchor = match code {
            Some(code) => Some(page.anchors.iter().find(|it| it.starts_with(&format!("rk{code}-")))?),
            None => None,
        };
        Some(json!({ "content": content, "anchor": anchor }))
    }
}

struct Page<'a> {
    manual: &'a Manual,
    topic: &'a str,
    /// Of the headings so far.
    anchors: BTreeSet<String>,
}

impl Page<'_> {
    /// Converts Markdown to elements. Each is a string or `{tag, children}`. A heading also has `anchor`. A link has
    /// `topic`, which may end with `/ANCHOR`, or else `url` if it leads to another site.
    fn elements(&mut self, markdown: &str) -> Vec<Value> {
        let (mut open, mut children) = (Vec::new(), Vec::new());
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(tag) => open.push((tag, std::mem::take(&mut children))),
                Event::End(_) => {
                    let Some((tag, siblings)) = open.pop() else { continue };
                    let inside = std::mem::replace(&mut children, siblings);
                    children.extend(match &tag {
                        Tag::Link { dest_url, .. } => Some(self.link(dest_url, inside)),
                        Tag::Heading { level, .. } => Some(
                            json!({ "tag": level.to_string(), "anchor": self.anchor(&inside), "children": inside }),
                        ),
                        _ => element(&tag, inside),
                    });
                }
                Event::Text(text) => children.push(json!(&*text)),
                Event::Code(text) => children.push(json!({ "tag": "code", "children": [&*text] })),
                Event::SoftBreak | Event::HardBreak => children.push(json!(" ")),
                _ => {}
            }
        }
        children
    }

    fn link(&self, url: &str, mut children: Vec<Value>) -> Value {
        if url.starts_with("https://") || url.starts_with("http://") {
            return json!({ "tag": "a", "url": url, "children": children });
        }
        let topic = if url.starts_with('#') { Some(self.topic) } else { (self.manual.topic_of)(url) };
        let topic = topic.map(|it| url.split_once('#').map_or(it.to_owned(), |(_, anchor)| format!("{it}/{anchor}")));
        // A file of the repository is not in the binary, so its name is shown.
        children.extend(topic.is_none().then(|| json!(format!(" ({url})"))));
        json!({ "tag": "span", "topic": topic, "children": children })
    }

    /// The name that GitHub gives to the heading.
    fn anchor(&mut self, title: &[Value]) -> String {
        let name = text_of(title).to_lowercase().replace(' ', "-");
        let name = name.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "");
        let mut numbered = std::iter::once(name.clone()).chain((1..).map(|number| format!("{name}-{number}")));
        numbered.find(|it| self.anchors.insert(it.clone())).unwrap_or_default()
    }
}

fn text_of(elements: &[Value]) -> String {
    let text = |it: &Value| {
        it["children"].as_array().map_or_else(|| it.as_str().unwrap_or_default().to_owned(), |it| text_of(it))
    };
    elements.iter().map(text).collect()
}

/// Converts one element, or returns `None` to omit it. Pictures are omitted because the binary does not contain them.
/// So is a table with only a header row, which the manual uses to lay out pictures.
fn element(tag: &Tag<'_>, children: Vec<Value>) -> Option<Value> {
    let name = match tag {
        Tag::Image { .. } | Tag::HtmlBlock => return None,
        Tag::Table(_) if children.len() < 2 => return None,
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

    const MANUAL: Manual = Manual {
        pages: || {
            let page = "# A `b`\n\n<!-- given: server -->\n\n| ![x](x.webp) |\n|---|\n\n[b](b.md#c)[d](https://e/d.md)[f](#a-b-1)\n\n# A b";
            vec![("a", page.to_owned()), ("codes", "## RK1: One\n## RK12: Two".to_owned())]
        },
        topic_of: |url| url.split_once(".md").map(|it| it.0),
    };

    #[test]
    fn links_name_sections_and_neither_html_nor_pictures_go_out() {
        let link = |text, topic| json!({ "tag": "span", "topic": topic, "children": [text] });
        let outward = json!({ "tag": "a", "url": "https://e/d.md", "children": ["d"] });
        let expected = json!([
            { "tag": "h1", "anchor": "a-b", "children": ["A ", { "tag": "code", "children": ["b"] }] },
            { "tag": "p", "children": [link("b", "b/c"), outward, link("f", "a/a-b-1")] },
            { "tag": "h1", "anchor": "a-b-1", "children": ["A b"] },
        ]);
        assert_eq!(MANUAL.find("a").unwrap()["content"], expected);
    }

    #[test]
    fn a_code_is_a_section_of_the_page_of_codes() {
        assert_eq!(MANUAL.find("RK12").unwrap()["anchor"], "rk12-two");
        assert_eq!(MANUAL.find("RK2"), None);
    }
}
