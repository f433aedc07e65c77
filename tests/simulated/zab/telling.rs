//! What a reader is told, in lines: who, to whom, what. What goes on and on stands in one line.

use std::cell::RefCell;
use std::fmt::Write;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

#[derive(Clone, PartialEq, Eq, Debug)]
struct Line {
    who: String,
    /// What happens, the same word for all items.
    what: String,
    items: Vec<String>,
    /// Another item may follow in the same line, whatever else happened in between.
    grows: bool,
}

#[derive(Default)]
pub(crate) struct Telling {
    lines: Vec<Line>,
}

impl Telling {
    /// Something that stands for itself.
    pub(crate) fn tell(&mut self, who: impl ToString, what: impl ToString) {
        self.lines.push(Line { who: who.to_string(), what: what.to_string(), items: Vec::new(), grows: false });
    }

    /// One of a kind of which many may follow: a transaction on its way.
    pub(crate) fn count(&mut self, who: impl ToString, what: &str, item: String) {
        let who = who.to_string();
        let since = self.lines.iter().rposition(|line| !line.grows).map_or(0, |at| at + 1);
        match self.lines[since..].iter_mut().rfind(|line| line.who == who && line.what == what) {
            Some(line) => line.items.push(item),
            None => self.lines.push(Line { who, what: what.to_owned(), items: vec![item], grows: true }),
        }
    }

    /// Whether this word stands in what was told since the last time.
    pub(crate) fn has(&self, word: &str) -> bool {
        self.lines.iter().any(|line| line.what.split(' ').any(|told| told == word))
    }

    pub(crate) fn len(&self) -> usize {
        self.lines.iter().map(|line| 1 + line.items.len()).sum()
    }

    /// Everything told since the last time.
    pub(crate) fn take(&mut self) -> String {
        let mut text = String::new();
        let mut lines = std::mem::take(&mut self.lines).into_iter().peekable();
        while let Some(mut line) = lines.next() {
            // The same said to several members: `1 -> 2 3`.
            while let Some(next) = lines.next_if(|next| is_said_to_another(&line, next)) {
                line.who += next.who.split_once("-> ").map_or("", |(_, to)| to).trim_end();
                line.who.insert(line.who.len() - 1, ' ');
            }
            let items = match &line.items[..] {
                [] => String::new(),
                [one] => format!(" {one}"),
                [first, .., last] => format!(" {first} ... {last} ({})", line.items.len()),
            };
            let _ = writeln!(text, "{:12}{}{}", line.who, line.what, items.trim_end());
        }
        text
    }
}

fn is_said_to_another(line: &Line, next: &Line) -> bool {
    let speaker = |line: &Line| line.who.split_once(" -> ").map(|(speaker, _)| speaker.to_owned());
    speaker(line).is_some() && speaker(line) == speaker(next) && (&line.what, &line.items) == (&next.what, &next.items)
}

thread_local! {
    /// Warnings and errors that nobody has looked at.
    static LOGGED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Notes what members log for their operators.
struct Ear;

impl<S: Subscriber> Layer<S> for Ear {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() <= Level::WARN {
            let mut text = Text::default();
            event.record(&mut text);
            LOGGED.with_borrow_mut(|logged| logged.push(text.message + &text.fields));
        }
    }
}

#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            // Of lines that are said now and then only.
            "code" | "left_out" => {}
            name => _ = write!(self.fields, " {name}={value:?}"),
        }
    }
}

/// Runs something whose members log into [`logged`].
pub(crate) fn listening<T>(run: impl FnOnce() -> T) -> T {
    tracing::subscriber::with_default(tracing_subscriber::registry().with(Ear), run)
}

/// Warnings and errors since the last look.
pub(crate) fn logged() -> Vec<String> {
    LOGGED.take()
}
