//! The JAAS login file (`java.security.auth.login.config`): sections, each with login modules and their options.
//!
//! ```text
//!   Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_alice="her password";
//!   };
//! ```
//!
//! An option's value may be a secret, so errors give the line number and never quote the file.

use std::collections::BTreeMap;

use ringkeeper_wire::base::saved::NO_TEXT;

/// A login module of a section. It does not implement `Debug`, because its options may hold passwords.
pub struct Module {
    pub class: String,
    pub options: BTreeMap<String, String>,
}

/// The modules of each section, by its name.
pub type Sections = BTreeMap<String, Vec<Module>>;

/// A syntax error and its line, counted from 1.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wrong {
    pub line: usize,
    pub problem: &'static str,
}

/// Reads the whole file, by the rules of Java's own reader.
pub fn parse(text: &str) -> Result<Sections, Wrong> {
    read(text, &|_| true, &|_| None)
}

/// Like [`parse`], but returns only the sections named in `used`. In their option values, `${name}` is replaced by
/// `property(name)`. The other sections are only checked for syntax, so an undefined property in them is harmless.
pub fn parse_sections(text: &str, used: &[&str], property: Property<'_>) -> Result<Sections, Wrong> {
    read(text, &|name| used.contains(&name), property)
}

type Property<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns a built-in Java system property. `variable` looks up an environment variable.
pub fn of_java(name: &str, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    match name {
        "/" | "file.separator" => Some("/".to_owned()),
        // A ringkeeper extension, for writing a password that contains `${`.
        "ringkeeper.dollar" => Some("$".to_owned()),
        "user.home" => variable("HOME"),
        "user.name" => variable("USER"),
        "user.dir" => Some(".".to_owned()),
        "java.io.tmpdir" => Some("/tmp".to_owned()),
        _ => None,
    }
}

/// Expands `${name}` as Java does: `${{...}}` and a `${` without an end stay as they are.
fn expand_properties(mut value: &str, property: Property<'_>) -> Result<String, &'static str> {
    // `NO_TEXT` stands in for bytes of the file that could not be decoded.
    if value.contains(NO_TEXT) {
        return Err("a value is not text in UTF-8");
    }
    let mut text = String::new();
    while let Some((before, rest)) = value.split_once("${") {
        let is_literal = rest.starts_with('{');
        let Some((name, after)) = rest.split_once(if is_literal { "}}" } else { "}" }) else { break };
        let unset = "a property in ${} is not filled in, because no -D definition sets it";
        text += before;
        text += &if is_literal { format!("${{{name}}}}}") } else { property(name).ok_or(unset)? };
        value = after;
    }
    Ok(text + value)
}

fn read(text: &str, is_used: &dyn Fn(&str) -> bool, property: Property<'_>) -> Result<Sections, Wrong> {
    let mut lexer = Lexer { rest: text, line: 1 };
    let mut sections = Sections::new();
    while let Some(token) = lexer.next()? {
        let name = token.word().ok_or_else(|| lexer.syntax_error("expected the name of a section"))?;
        lexer.expect('{', "the name of a section must be followed by {")?;
        let mut modules = Vec::new();
        loop {
            match lexer.next()? {
                Some(Token::Punctuation('}')) => break,
                Some(token) => modules.push(module(token, &mut lexer, is_used(&name).then_some(property))?),
                None => return Err(lexer.syntax_error("the file ends inside a section, which must end with };")),
            }
        }
        lexer.expect(';', "the } of a section must be followed by ;")?;
        if sections.insert(name, modules).is_some() {
            return Err(lexer.syntax_error("there is a section of this name already"));
        }
    }
    sections.retain(|name, _| is_used(name));
    Ok(sections)
}

/// Parses one entry of the form `CLASS FLAG name=value ...;`. The caller has already read `class`.
/// `property` is `None` if the caller does not need this section. The options are then parsed and discarded.
fn module(class: Token, lexer: &mut Lexer<'_>, property: Option<Property<'_>>) -> Result<Module, Wrong> {
    const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
    const END: &str = "an option is written name=\"value\", and the last option must end with ;";
    let class =
        class.word().ok_or_else(|| lexer.syntax_error("a login module must begin with the name of its class"))?;
    let flag = lexer.next()?.and_then(Token::word);
    if !flag.is_some_and(|flag| FLAGS.iter().any(|known| flag.eq_ignore_ascii_case(known))) {
        return Err(lexer.syntax_error(
            "the class of a login module must be followed by required, requisite, sufficient or optional",
        ));
    }
    let mut options = BTreeMap::new();
    loop {
        let key = match lexer.next()? {
            Some(Token::Punctuation(';')) => return Ok(Module { class, options }),
            token => token.and_then(Token::word).ok_or_else(|| lexer.syntax_error(END))?,
        };
        lexer.expect('=', END)?;
        let value = lexer.next()?.and_then(Token::word).ok_or_else(|| lexer.syntax_error(END))?;
        if let Some(property) = property {
            options.insert(key, expand_properties(&value, property).map_err(|problem| lexer.syntax_error(problem))?);
        }
    }
}

enum Token {
    /// A name, or anything between quotes.
    Word(String),
    /// Any other single character, such as `{`, `=` or `;`.
    Punctuation(char),
}

impl Token {
    fn word(self) -> Option<String> {
        match self {
            Token::Word(word) => Some(word),
            Token::Punctuation(_) => None,
        }
    }
}

struct Lexer<'a> {
    rest: &'a str,
    line: usize,
}

impl Lexer<'_> {
    fn syntax_error(&self, problem: &'static str) -> Wrong {
        Wrong { line: self.line, problem }
    }

    fn expect(&mut self, mark: char, problem: &'static str) -> Result<(), Wrong> {
        match self.next()? {
            Some(Token::Punctuation(found)) if found == mark => Ok(()),
            _ => Err(self.syntax_error(problem)),
        }
    }

    fn take(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        self.line += usize::from(next == '\n');
        Some(next)
    }

    fn next(&mut self) -> Result<Option<Token>, Wrong> {
        loop {
            let before = self.rest;
            match self.take() {
                None => return Ok(None),
                Some(space) if space <= ' ' => {}
                Some('/') => self.skip_comment()?,
                Some('"') => return self.quoted().map(Some),
                // A word does not begin with a digit: Java takes that for a number.
                Some(first) if is_in_word(first) && !first.is_ascii_digit() => {
                    let end = before.find(|c| !is_in_word(c)).unwrap_or(before.len());
                    self.rest = &before[end..];
                    return Ok(Some(Token::Word(before[..end].to_owned())));
                }
                Some(mark) => return Ok(Some(Token::Punctuation(mark))),
            }
        }
    }

    /// Called after a slash: skips to the end of the line, or to `*/`.
    fn skip_comment(&mut self) -> Result<(), Wrong> {
        let Some(body) = self.rest.strip_prefix('*') else {
            self.rest = self.rest.find('\n').map_or("", |end| &self.rest[end..]);
            return Ok(());
        };
        let end = body.find("*/").ok_or_else(|| self.syntax_error("the comment that begins here has no end"))?;
        self.line += body[..end].matches('\n').count();
        self.rest = &body[end + 2..];
        Ok(())
    }

    /// Called after a quote: reads up to the next one on the same line.
    fn quoted(&mut self) -> Result<Token, Wrong> {
        let mut text = String::new();
        loop {
            match self.take() {
                Some('"') => return Ok(Token::Word(text)),
                Some('\\') => text.push(self.escaped()?),
                Some('\n') => {
                    // `take` has counted the line break, but the error belongs to the line before it.
                    self.line -= 1;
                    return Err(self.syntax_error(UNCLOSED));
                }
                None => return Err(self.syntax_error(UNCLOSED)),
                Some(c) => text.push(c),
            }
        }
    }

    /// Called after a backslash.
    fn escaped(&mut self) -> Result<char, Wrong> {
        let digits = self.rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
        // An octal escape has three digits only if its value fits into a byte.
        let digits = if digits == 3 && self.rest.as_bytes()[0] > b'3' { 2 } else { digits };
        if let Ok(number) = u8::from_str_radix(&self.rest[..digits], 8) {
            self.rest = &self.rest[digits..];
            return Ok(char::from(number));
        }
        Ok(match self.take().ok_or_else(|| self.syntax_error(UNCLOSED))? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }
}

const UNCLOSED: &str = "a quoted value has no closing quote on this line";

fn is_in_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || "$_-*.".contains(c) || c > '\u{9f}'
}

/// The file that a value of `java.security.auth.login.config` means.
pub fn path_of(value: &str) -> std::path::PathBuf {
    // A leading `=` makes Java ignore its other login files. Only one file is read here anyway.
    let named = value.strip_prefix('=').unwrap_or(value);
    match named.strip_prefix("file:") {
        Some(url) => url.trim_start_matches("//localhost").replacen("///", "/", 1).replace("%20", " ").into(),
        None => named.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_as_zookeepers_documentation_has_it_is_read() {
        let text = "// who may log in\nServer {\n  org.apache.zookeeper.server.auth.DigestLoginModule REQUIRED\n  user_super=\"admin secret\" \
                    user_bob=\"b\\\"o\\101\\n\"\n  'x'=1;\n};";
        assert_eq!(
            parse(text).err(),
            Some(Wrong {
                line: 5,
                problem: "an option is written name=\"value\", and the last option must end with ;"
            })
        );
        let sections = parse(&text.replace("'x'=1", "/* none\n */ debug=true")).unwrap();
        let [module] = &sections["Server"][..] else { panic!("one module") };
        assert_eq!(module.class, "org.apache.zookeeper.server.auth.DigestLoginModule");
        let options: Vec<_> = module.options.iter().map(|(key, value)| (&key[..], &value[..])).collect();
        assert_eq!(options, [("debug", "true"), ("user_bob", "b\"oA\n"), ("user_super", "admin secret")]);
        let several = "A{m required;n optional a=b;};B { };";
        let lengths: Vec<_> = parse(several).unwrap().into_values().map(|modules| modules.len()).collect();
        assert_eq!(lengths, [2, 0]);
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn what_is_written_is_read_again_however_it_is_saved() {
        let mut rng = ringkeeper_wire::base::SplitMix64(31);
        let pieces = [
            ("a", "a"),
            ("\\\"", "\""),
            ("\\\\", "\\"),
            (" //", " //"),
            ("é", "é"),
            ("${p}", "P"),
            ("${{p}}", "${{p}}"),
            ("};", "};"),
        ];
        let gaps = [" ", "\n", "\t/* \" */ ", " // it's\n"];
        for _ in 0..100 {
            let (written, meant): (String, String) = (0..rng.below(6)).map(|_| *rng.pick(&pieces)).unzip();
            let words = [
                "S",
                "{",
                "m",
                "required",
                "a",
                "=",
                &format!("\"{written}\""),
                ";",
                "}",
                ";",
                "U{m required b=\"${q}\";};",
            ];
            let text: String = words.into_iter().flat_map(|word| [word, *rng.pick(&gaps)]).collect();
            for bytes in ringkeeper_wire::base::saved::ways(&text) {
                let property = |name: &str| (name == "p").then(|| "P".to_owned());
                let sections =
                    parse_sections(&ringkeeper_wire::base::saved::text(&bytes), &["S"], &property).expect(&text);
                assert_eq!((sections.len(), &sections["S"][0].options["a"]), (1, &meant), "{text}");
            }
        }
    }

    #[test]
    fn what_is_wrong_is_said_with_its_line_and_without_what_stands_there() {
        for (text, line, part) in [
            ("{", 1, "the name of a section"),
            ("Server\n;", 2, "followed by {"),
            ("Server {\n", 2, "must end with };"),
            ("Server { m required; }\n\nB", 3, "followed by ;"),
            ("A { };\nA { };", 2, "of this name already"),
            ("A { m\nmaybe; };", 2, "required, requisite"),
            ("A { m required user_a; };", 1, "an option is"),
            ("A { m required user_a=\"x\n\"; };", 1, "no closing quote"),
            ("A { m required user_a=\"${x}\"; };", 1, "not filled in"),
            ("A {\n/* \n\n };", 2, "has no end"),
            ("A { m required a=\"\\", 1, "no closing quote"),
            ("A { m required a=007; };", 1, "an option is"),
        ] {
            let wrong = parse(text).err().unwrap_or_else(|| panic!("{text:?} is read"));
            assert_eq!(wrong.line, line, "{text:?}: {}", wrong.problem);
            assert!(wrong.problem.contains(part), "{text:?}: {}", wrong.problem);
        }
    }
}
