//! Reads a user's password from a file, a variable, a prompt or standard input, but never from the command line.

use std::env;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::Path;

use ringkeeper_sys::errln;
use ringkeeper_wire::base::saved;
use rustix::termios::{self, LocalModes, OptionalActions};

const PASSWORD_VARIABLE: &str = "RINGKEEPER_PASSWORD";
const BYTES_MAX: usize = 4096;

pub(super) fn get(file: Option<&Path>) -> Result<String, String> {
    // Errors do not show the file's name, because the user may have passed the password itself as `--password-file`.
    let (source, password) = match (file, env::var_os(PASSWORD_VARIABLE).filter(|it| !it.is_empty())) {
        (Some(file), _) => ("--password-file", File::open(file).and_then(read)),
        (None, Some(value)) => {
            // Say so, because the operator may have set the variable for their own login, and not for the new user.
            errln!("The password is taken from {PASSWORD_VARIABLE}.");
            (PASSWORD_VARIABLE, read(value.as_encoded_bytes()))
        }
        (None, None) if io::stdin().is_terminal() => ("the terminal", ask_twice()),
        (None, None) => ("standard input", read(io::stdin())),
    };
    password.map_err(|why| format!("cannot take the password from {source}: {why}"))
}

fn read(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > BYTES_MAX {
        return Err(io::Error::other(format!("it is longer than {BYTES_MAX} bytes")));
    }
    match saved::value(&bytes).map_err(io::Error::other)? {
        password if password.is_empty() => Err(io::Error::other("it is empty")),
        password if password.contains('\n') => Err(io::Error::other("it has more than one line")),
        password => Ok(password),
    }
}

fn ask_twice() -> io::Result<String> {
    let original_mode = termios::tcgetattr(io::stdin())?;
    let mut no_echo_mode = original_mode.clone();
    no_echo_mode.local_modes = (no_echo_mode.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    termios::tcsetattr(io::stdin(), OptionalActions::Now, &no_echo_mode)?;
    let answers = ask("Password: ").and_then(|first| Ok((first, ask("Password again: ")?)));
    termios::tcsetattr(io::stdin(), OptionalActions::Now, &original_mode)?;
    let (first, second) = answers?;
    if first == second { Ok(first) } else { Err(io::Error::other("the two passwords differ")) }
}

fn ask(prompt: &str) -> io::Result<String> {
    let mut line = String::new();
    io::stderr().write_all(prompt.as_bytes())?;
    io::stdin().read_line(&mut line)?;
    read(line.as_bytes())
}
