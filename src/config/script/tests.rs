//! Tests the interpreter for java.env by comparing its variables with those of a real bash.

use std::io;
use std::path::Path;
use std::process::Command;

use ringkeeper_wire::base::SplitMix64;

use super::*;

struct Script<'a>(&'a str);

impl Outside for Script<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path == Path::new("/s") { Ok(self.0.into()) } else { Err(io::ErrorKind::NotFound.into()) }
    }
    fn variable(&self, name: &str) -> Option<String> {
        (name == "E").then(|| "from env".to_owned())
    }
}

fn interpretation(text: &str) -> Interpretation {
    interpret_scripts(&["/s".into()], &[], &Script(text))
}

/// The values of A, B and C, if all is known.
fn ours(text: &str) -> Option<String> {
    let Interpretation { executions, .. } = interpretation(text);
    let [execution] = &executions[..] else { return None };
    let values =
        ["A", "B", "C"].map(|name| execution.variables.get(name).and_then(|it| it.0.clone()).unwrap_or_default());
    let all = values.join("|");
    (execution.untracked_commands.is_empty() && unknown(&all).is_none()).then(|| without_marks(&all))
}

fn assert_as_bash(scripts: &[String]) {
    let each =
        r#"for s in "$@"; do (f() { eval "$s"; }; f >/dev/null 2>&1; printf '%s|%s|%s\0' "${A[*]}" "$B" "$C"); done"#;
    let bash = Command::new("bash").env_clear().env("E", "from env").args(["-c", each, "-"]).args(scripts).output();
    let printed = String::from_utf8(bash.unwrap().stdout).unwrap();
    assert_eq!(printed.matches('\0').count(), scripts.len());
    for (script, theirs) in scripts.iter().zip(printed.split('\0')) {
        assert_eq!(ours(script).as_deref(), Some(theirs), "{script}");
    }
}

#[test]
fn what_people_write_is_followed_as_by_bash() {
    let scripts = [
        "A=512   # don't go higher\nB=\"x # y\" # \"\nC=a#b",
        "export A='-Da=$b' B=\"$E \\\n \\$x \\q\"; C=$A\\ ${E}",
        "A=1\nA+=\" 2\"\nB=$A\nunset A\nC=${A-none}${A:+set}",
        "A=1 true; B=2 :; export C",
        "if false; then\n A=1\nelif [ \"x$E\" = x ]; then A=2\nelse\n A=3\nfi",
        "[ -f /no/such ] && A=1 || B=2; [[ $E == from* && -z $U ]] && C=3",
        "case \"$E\" in\n a|b) A=1;;\n (*env) A=2 ;;\n *) A=3\nesac",
        "for x in a $E \"$E\"; do A=\"$A,$x\"; [ \"$x\" = env ] && continue; B+=.; done",
        "add() { local B=$1; shift; A=\"$A $B:$*\"; return; A=no; }\nfunction two { add 1 2 3; }\ntwo; add 4",
        "cat <<END >/dev/null\nA='\nEND\nB=1; (C=1); C=2 | true",
        "A=$(echo a  \"b  c\"); B=`dirname /x/y/z`; C=$(cd /tmp && pwd)",
        "P=/a/b.c.d; A=${P%.*}${P%%.*}; B=\"${P#*/}${P##*/}\"; : ${C:=\"x y\"}",
        "A=1\nif [ 3 -ge 10 -o ! -n \"$E\" ]; then B=1; else return; fi\nC=1",
        "while [ \"$A\" != xxx ]; do A+=x; done; until true; do B=1; done",
    ];
    assert_as_bash(&scripts.map(str::to_owned));
    assert_eq!(ours("A=(-Da\n # b\n \"-Dc\")\nA+=(-Dd); B=\"${A[@]}\"; unset A").unwrap(), "|-Da -Dc -Dd |");
}

fn any_word(rng: &mut SplitMix64) -> String {
    let pieces = [
        "x",
        "-Dy=1",
        "$A",
        "${B}",
        "\"$C\"",
        "\"a $A\"",
        "'$B #'",
        "\\ ",
        "$E",
        "${A:-d}",
        "\"${B:+p q}\"",
        "${C-u}",
        "\"\"",
        "$(echo $A)",
        "\"it's\"",
        "${A%x}",
        "\"${B#*x}\"",
    ];
    (0..=rng.below(3)).map(|_| *rng.pick(&pieces)).collect()
}

fn any_script(rng: &mut SplitMix64, depth: u32) -> String {
    let statement = |rng: &mut SplitMix64| {
        let (name, word) = (*rng.pick(&["A", "B", "C"]), any_word(rng));
        let condition = *rng.pick(&["true", "false", "[ -z \"$A\" ]", "[[ $B == *x* ]]", "! test \"$A\" = \"$C\""]);
        let mut inner = || any_script(rng, depth + 1);
        let (one, other) = if depth < 2 { (inner(), inner()) } else { (":\n".to_owned(), ":\n".to_owned()) };
        let statement = match rng.below(12) {
            0 => format!("{name}+={word}"),
            1 => format!("export {name}={word}"),
            2 => format!("unset {name}"),
            3 => format!("if {condition}; then {one}else\n{other}fi"),
            4 => format!("{condition} && {name}={word} || {{ {one}}}"),
            5 => format!("case ${name} in x*) {one};; *) {other}esac"),
            6 => format!("for {name} in p {word}; do {one}done"),
            7 => format!("( {one})"),
            _ => format!("{name}={word}"),
        };
        statement + *rng.pick(&["\n", "; ", " # it's \"so\n", "\n\n"])
    };
    (0..=rng.below(3)).map(|_| statement(rng)).collect()
}

#[test]
fn random_scripts_are_followed_as_by_bash() {
    let mut rng = SplitMix64(31);
    let scripts: Vec<String> = (0..400).map(|_| any_script(&mut rng, 0)).filter(|it| ours(it).is_some()).collect();
    assert!(scripts.len() > 380, "only {} were followed", scripts.len());
    assert_as_bash(&scripts);
}

#[test]
fn what_only_a_program_knows_is_a_doubt_with_its_line() {
    for text in
        ["\nA=$(hostname)", "\nA=`id | cut`", "\neval x", "\n. \"$(which x)\"", "\nread A", "\nA=${B/x/y}", "-D\nif x"]
    {
        let Interpretation { executions, uncertainties, .. } = interpretation(text);
        let value = executions[0].variables.get("A").and_then(|it| unknown(it.0.as_ref()?));
        let uncertainty = value
            .map(|(_, uncertainty)| uncertainty)
            .or(executions[0].untracked_commands.first().copied())
            .expect(text);
        assert_eq!(uncertainties[uncertainty].place.to_string(), "/s:2", "{text}");
    }
    let values = |text| {
        interpretation(text).executions.iter().map(|it| it.variables["A"].0.clone().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(values("A=0; if grep x y; then A=1; fi; pgrep z && A+=2"), ["0", "02", "1", "12"]);
    assert_eq!(values("A=0; which java || exit 1; A=1"), ["1"]);
}

#[test]
fn no_text_panics_or_goes_on_for_ever() {
    for text in
        ["while true; do A=x$A$A; done", "f() { f; }; f", ". /s", &"a && b; ".repeat(20), &"FLAGS=$(".repeat(999)]
    {
        assert!(
            interpretation(text).executions.iter().any(|execution| !execution.untracked_commands.is_empty()),
            "{text}"
        );
    }
    let pieces: Vec<&str> =
        "A = \" ' \\ $ ` { } ( ) :- # % é ; | & < > [[ ]] [ if then fi for in do done case esac ! * ~/"
            .split(' ')
            .collect();
    let mut rng = SplitMix64(7);
    for _ in 0..20_000 {
        let text: String = (0..12).flat_map(|_| [*rng.pick(&pieces), *rng.pick(&["", "", " ", "\n"])]).collect();
        assert!(!interpretation(&text).executions.is_empty(), "{text}");
    }
}
