//! Parses the subset of bash that scripts such as java.env use to set variables.

use std::rc::Rc;

/// The maximum nesting of commands and words.
const DEPTH_MAX: usize = 40;

#[derive(Debug)]
pub(super) enum Piece {
    Text(String),
    /// `$NAME`, or `${NAME}` with an operator such as `:-` and its word.
    Variable(String, Option<(&'static str, Word)>),
    /// A command substitution, `$(...)`.
    Output(Script),
    Arithmetic,
    /// An unsupported expansion.
    Other,
}

/// The pieces of a shell word. The boolean is true for a quoted piece.
pub(super) type Word = Vec<(Piece, bool)>;

/// Commands with their line numbers.
pub(super) type Script = Vec<(usize, Command)>;

#[derive(Debug)]
pub(super) enum Command {
    /// `words` holds the assignments, the command's name and its arguments. `input` is the file after a `<`. An array
    /// is one word, with spaces between its elements.
    Simple {
        words: Vec<Word>,
        input: Option<Word>,
    },
    /// `[[ ]]`
    Test(Vec<Word>),
    /// Pairs of a condition and a body. The condition of `else` is empty.
    If(Vec<(Script, Script)>),
    Case(Word, Vec<(Vec<Word>, Script)>),
    For(String, Vec<Word>, Script),
    /// `while` (true) or `until` (false), with the condition and the body.
    Loop(bool, Script, Script),
    Group(Script),
    /// A subshell, which changes no variable.
    Subshell(Script),
    /// A pipeline, or a job in the background.
    Pipe,
    Function(String, Rc<Script>),
    Not(Script),
    /// `&&` (true) or `||` (false): the second script runs if the first has this result.
    Chain(Script, bool, Script),
}

/// The quotes that are open where a word begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    None,
    Double,
}

/// The error is the number of the line that cannot be parsed.
pub(super) fn parse(text: &str) -> Result<Script, usize> {
    Parser { rest: text, line: 1, depth: 0, heredoc_delimiters: Vec::new() }.parse_to_end()
}

/// The length of the name that `text` begins with.
pub(super) fn name_bytes(text: &str) -> usize {
    let length = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    if text.starts_with(|c: char| c.is_ascii_digit()) { 0 } else { length }
}

/// For `NAME=` and `NAME+=`: the name, whether it appends, and the rest.
pub(super) fn assignment(text: &str) -> Option<(&str, bool, &str)> {
    let (name, rest) = text.split_at(name_bytes(text));
    let appended = rest.strip_prefix('+');
    Some((name, appended.is_some(), appended.unwrap_or(rest).strip_prefix('=')?)).filter(|_| !name.is_empty())
}

const WORD_DELIMITERS: &str = " \t\n;&|<>()";

type Parsed<T> = Result<T, usize>;

struct Parser<'a> {
    rest: &'a str,
    line: usize,
    depth: usize,
    /// The delimiters of the here-documents that begin on the next line.
    heredoc_delimiters: Vec<String>,
}

impl Parser<'_> {
    fn parse_to_end(&mut self) -> Parsed<Script> {
        let script = self.script()?;
        if self.rest.is_empty() { Ok(script) } else { Err(self.line) }
    }

    fn take(&mut self) -> Parsed<char> {
        let next = self.rest.chars().next().ok_or(self.line)?;
        self.rest = &self.rest[next.len_utf8()..];
        self.line += usize::from(next == '\n');
        Ok(next)
    }

    fn eat(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.line += rest.map_or(0, |_| text.matches('\n').count());
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn expect(&mut self, text: &str) -> Parsed<()> {
        self.skip_lines();
        if self.eat(text) { Ok(()) } else { Err(self.line) }
    }

    fn until(&mut self, end: &str) -> Parsed<String> {
        let text = self.rest.split_once(end).ok_or(self.line)?.0.to_owned();
        self.eat(&text);
        self.eat(end);
        Ok(text)
    }

    fn skip_blanks(&mut self) {
        while self.eat(" ") || self.eat("\t") || self.eat("\\\n") {}
        if self.rest.starts_with('#') {
            self.rest = self.rest.trim_start_matches(|c| c != '\n');
        }
    }

    /// Skips blank lines, comments and the bodies of here-documents.
    fn skip_lines(&mut self) {
        self.skip_blanks();
        while self.eat("\n") {
            for last in std::mem::take(&mut self.heredoc_delimiters) {
                while self.until("\n").is_ok_and(|line| line.trim_start_matches('\t') != last) {}
            }
            self.skip_blanks();
        }
    }

    fn is_at(&self, keyword: &str) -> bool {
        self.rest
            .strip_prefix(keyword)
            .is_some_and(|rest| rest.chars().next().is_none_or(|c| WORD_DELIMITERS.contains(c)))
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.is_at(keyword) && self.eat(keyword)
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.depth += 1;
        let parsed = if self.depth > DEPTH_MAX { Err(self.line) } else { parse(self) };
        self.depth -= 1;
        parsed
    }

    /// Parses commands up to a closing keyword such as `fi` or `done`.
    fn script(&mut self) -> Parsed<Script> {
        let mut script = Script::new();
        loop {
            self.skip_lines();
            let is_closed = ["then", "elif", "else", "fi", "do", "done", "esac", "}"].iter().any(|it| self.is_at(it));
            if is_closed || self.rest.is_empty() || self.rest.starts_with([')', ';']) {
                return Ok(script);
            }
            let (line, chain) = (self.line, self.nested(Self::chain)?);
            script.extend(if self.eat("&") { vec![(line, Command::Pipe)] } else { chain });
            // Consume a `;`, but leave a `;;` for the enclosing `case`.
            _ = self.rest.starts_with(";;") || self.eat(";");
        }
    }

    fn chain(&mut self) -> Parsed<Script> {
        let (line, mut chain) = (self.line, self.pipeline()?);
        for _ in 0..DEPTH_MAX {
            let is_and = self.eat("&&");
            if !is_and && !self.eat("||") {
                return Ok(chain);
            }
            self.skip_lines();
            chain = vec![(line, Command::Chain(chain, is_and, self.pipeline()?))];
        }
        Err(line)
    }

    fn pipeline(&mut self) -> Parsed<Script> {
        let (line, is_negated) = (self.line, self.keyword("!"));
        let mut command = self.command()?;
        while !self.rest.starts_with("||") && (self.eat("|&") || self.eat("|")) {
            self.skip_lines();
            command = self.command().map(|_| Command::Pipe)?;
        }
        Ok(vec![(line, if is_negated { Command::Not(vec![(line, command)]) } else { command })])
    }

    fn command(&mut self) -> Parsed<Command> {
        self.skip_blanks();
        let Some(command) = self.nested(Self::compound)? else { return self.simple() };
        while self.redirection(&mut None)? {}
        Ok(command)
    }

    fn closed_by(&mut self, end: &str) -> Parsed<Script> {
        let script = self.script()?;
        self.expect(end).map(|()| script)
    }

    fn compound(&mut self) -> Parsed<Option<Command>> {
        let is_function =
            |rest: &str| name_bytes(rest) > 0 && rest[name_bytes(rest)..].trim_start_matches(' ').starts_with("()");
        Ok(Some(if self.keyword("if") {
            let mut arms = vec![(self.closed_by("then")?, self.script()?)];
            while self.keyword("elif") {
                arms.push((self.closed_by("then")?, self.script()?));
            }
            if self.keyword("else") {
                arms.push((Script::new(), self.script()?));
            }
            self.expect("fi").map(|()| Command::If(arms))?
        } else if self.is_at("while") || self.is_at("until") {
            // Consumes either keyword: true for `while`, false for `until`.
            let is_while = self.keyword("while") || !self.keyword("until");
            Command::Loop(is_while, self.closed_by("do")?, self.closed_by("done")?)
        } else if self.keyword("for") {
            let name = self.name()?;
            self.expect("in")?;
            let words = self.words()?;
            self.eat(";");
            self.expect("do")?;
            Command::For(name, words, self.closed_by("done")?)
        } else if self.keyword("case") {
            self.case()?
        } else if self.keyword("[[") {
            self.test()?
        } else if self.keyword("{") {
            Command::Group(self.closed_by("}")?)
        } else if self.eat("(") {
            Command::Subshell(self.closed_by(")")?)
        } else if self.keyword("function") || is_function(self.rest) {
            let name = self.name()?;
            self.skip_blanks();
            self.eat("()");
            self.skip_lines();
            Command::Function(name, Rc::new(vec![(self.line, self.command()?)]))
        } else {
            return Ok(None);
        }))
    }

    fn name(&mut self) -> Parsed<String> {
        self.skip_blanks();
        let name = self.rest[..name_bytes(self.rest)].to_owned();
        if self.eat(&name) && !name.is_empty() { Ok(name) } else { Err(self.line) }
    }

    fn case(&mut self) -> Parsed<Command> {
        self.skip_blanks();
        let (word, mut arms) = (self.word(WORD_DELIMITERS, Quoting::None)?, Vec::new());
        self.expect("in")?;
        loop {
            self.skip_lines();
            if self.keyword("esac") {
                return Ok(Command::Case(word, arms));
            }
            self.eat("(");
            let mut patterns = self.words()?;
            while self.eat("|") {
                patterns.extend(self.words()?);
            }
            self.expect(")")?;
            arms.push((patterns, self.script()?));
            self.eat(";;");
        }
    }

    fn test(&mut self) -> Parsed<Command> {
        let mut words = Vec::new();
        loop {
            self.skip_lines();
            if self.keyword("]]") {
                return Ok(Command::Test(words));
            }
            words.push(Some(self.word(" \t\n", Quoting::None)?).filter(|word| !word.is_empty()).ok_or(self.line)?);
        }
    }

    fn simple(&mut self) -> Parsed<Command> {
        let (mut words, mut input, before) = (Vec::new(), None, self.rest.len());
        loop {
            if self.redirection(&mut input)? {
                continue;
            }
            let is_array = assignment(self.rest).is_some_and(|(.., value)| value.starts_with('('));
            let mut word = self.word(WORD_DELIMITERS, Quoting::None)?;
            if is_array && self.eat("(") {
                while self.expect(")").is_err() {
                    word.extend(
                        Some(self.word(WORD_DELIMITERS, Quoting::None)?)
                            .filter(|it| !it.is_empty())
                            .ok_or(self.line)?,
                    );
                    word.push((Piece::Text(" ".to_owned()), true));
                }
            }
            if word.is_empty() {
                return if self.rest.len() < before { Ok(Command::Simple { words, input }) } else { Err(self.line) };
            }
            words.push(word);
        }
    }

    /// Consumes one redirection, and returns whether there was one. The file after a `<` is stored in `input`.
    fn redirection(&mut self, input: &mut Option<Word>) -> Parsed<bool> {
        const OPERATORS: [&str; 10] = ["<<<", "<<-", "<<", "&>>", "&>", ">>", ">&", "<&", ">", "<"];
        self.skip_blanks();
        let rest = self.rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let Some(operator) = OPERATORS.into_iter().find(|it| rest.starts_with(it)) else { return Ok(false) };
        self.rest = &rest[operator.len()..];
        self.skip_blanks();
        let word = Some(self.word(WORD_DELIMITERS, Quoting::None)?).filter(|word| !word.is_empty()).ok_or(self.line)?;
        let text = |(piece, _): (Piece, bool)| if let Piece::Text(text) = piece { text } else { String::new() };
        match operator {
            "<" => *input = Some(word),
            "<<" | "<<-" => self.heredoc_delimiters.push(word.into_iter().map(text).collect()),
            _ => {}
        }
        Ok(true)
    }

    fn words(&mut self) -> Parsed<Vec<Word>> {
        let mut words = Vec::new();
        loop {
            self.skip_blanks();
            match self.word(WORD_DELIMITERS, Quoting::None)? {
                word if word.is_empty() => return Ok(words),
                word => words.push(word),
            }
        }
    }

    /// Parses a word up to the first unquoted character of `ends`. The result is empty if there is no word.
    fn word(&mut self, ends: &str, quoting: Quoting) -> Parsed<Word> {
        let is_quoted = quoting == Quoting::Double;
        let mut word = Word::new();
        while self.rest.chars().next().is_some_and(|c| !ends.contains(c)) {
            let line = self.line;
            let (piece, is_quoted) = match self.take()? {
                '\\' => match self.take().unwrap_or('\\') {
                    '\n' => continue,
                    c if is_quoted && !"\\\"$`".contains(c) => (Piece::Text(format!("\\{c}")), true),
                    c => (Piece::Text(c.into()), true),
                },
                '\'' if !is_quoted => (Piece::Text(self.until("'")?), true),
                '"' => {
                    word.extend(self.nested(|it| it.word("\"", Quoting::Double))?);
                    self.take().map_err(|_| line)?;
                    // An empty piece makes `""` count as a word.
                    (Piece::Text(String::new()), true)
                }
                '`' => {
                    let inside = self.until("`")?;
                    let parsed = Parser { rest: &inside, line, depth: self.depth + 1, heredoc_delimiters: Vec::new() }
                        .parse_to_end();
                    (parsed.map_or(Piece::Other, Piece::Output), is_quoted)
                }
                '$' => (self.nested(|it| it.expansion(is_quoted))?, is_quoted),
                c => (Piece::Text(c.into()), is_quoted),
            };
            match (word.last_mut(), piece) {
                (Some((Piece::Text(text), was_quoted)), Piece::Text(more)) if *was_quoted == is_quoted => {
                    text.push_str(&more)
                }
                (_, piece) => word.push((piece, is_quoted)),
            }
        }
        Ok(word)
    }

    /// Called after a `$`.
    fn expansion(&mut self, is_quoted: bool) -> Parsed<Piece> {
        const OPERATORS: [&str; 12] = [":-", ":=", ":+", ":?", "-", "=", "+", "?", "%%", "%", "##", "#"];
        if self.eat("((") {
            let mut open = 2;
            while open > 0 {
                open += self.take().map(|c| i32::from(c == '(') - i32::from(c == ')'))?;
            }
            return Ok(Piece::Arithmetic);
        } else if self.eat("(") {
            return self.closed_by(")").map(Piece::Output);
        } else if !is_quoted && self.rest.starts_with(['\'', '"']) {
            return Ok(Piece::Other);
        }
        let is_braced = self.eat("{");
        let is_special = self.rest.starts_with(|c: char| c.is_ascii_digit() || "@*#?$!".contains(c));
        let name = self.rest[..name_bytes(self.rest).max(is_special.into())].to_owned();
        self.eat(&name);
        if !is_braced {
            return Ok(if name.is_empty() { Piece::Text("$".into()) } else { Piece::Variable(name, None) });
        }
        // An array is stored as one string, so these subscripts mean the whole variable.
        _ = self.eat("[@]") || self.eat("[*]") || name == "BASH_SOURCE" && self.eat("[0]");
        let operator = OPERATORS.into_iter().find(|operator| self.eat(operator));
        // The pattern after `%` or `#` keeps its wildcards even inside double quotes.
        let stays_quoted = is_quoted && operator.is_none_or(|it| !it.starts_with(['%', '#']));
        let word = self.word("}", if stays_quoted { Quoting::Double } else { Quoting::None })?;
        self.take()?;
        Ok(match operator {
            None if !word.is_empty() => Piece::Other,
            operator => Piece::Variable(name, operator.map(|operator| (operator, word))),
        })
    }
}
