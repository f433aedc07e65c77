//! The commands of the `zkCli.sh` replacement that work on znodes, their ACLs and their watches.
//!
//! The output copies Apache's shell, including oddities such as `null` in place of a path.

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, STANDARD};
use base64::{Engine, alphabet};
use ringkeeper_client::{ANY_VERSION, Change, Client, Error, Lifetime, NewNode, Watch, WatchType, pipelined};
use ringkeeper_wire::base::{Acl, ErrorCode, Id, OPEN_ACL, Perms, Stat};

use super::ZkCli;
use super::errors::{CliError, OrCliError, Outcome, check_path, exception, handled_message};
use super::print::{self, err, out};
use super::syntax::Call;
use crate::znodes::paths::join;

const TTL_MS_MAX: i64 = (1 << 40) - 1;
const INVALID_ACL: Error = Error::Refused(ErrorCode::InvalidAcl);

pub(super) fn stat_if_asked(call: &Call, stat: &Stat) -> Outcome {
    if call.has_option("s") {
        print::stat(stat);
    }
    Ok(())
}

pub(super) fn ls(client: &Client, call: &Call) -> Outcome {
    if call.has_option("?") {
        out("usage: ls [options] path\n -?   help\n -R   recurse\n -s   stat\n -w   watch");
    }
    let path = call.path()?;
    if call.has_option("R") {
        return visit(client, path, call.has_option("w"), |path| out(path));
    }
    let (mut names, stat) = client.children(path, call.has_option("w")).wait().or_cli_error(path)?;
    names.sort();
    out(format!("[{}]", names.join(", ")));
    stat_if_asked(call, &stat)
}

/// Visits a subtree in zkCli's order: first all children of a znode, then the descendants of each child in turn.
pub(super) fn visit(client: &Client, root: &str, watch: bool, mut each: impl FnMut(&str)) -> Outcome {
    client.get(root, watch).wait().or_cli_error(root)?;
    each(root);
    let mut parents = vec![root.to_owned()];
    while let Some(parent) = parents.pop() {
        let (names, _) = client.children(&parent, watch).found().or_cli_error(&parent)?.unwrap_or_default();
        let mut paths: Vec<String> = names.iter().map(|name| join(&parent, name)).collect();
        paths.sort();
        paths.iter().for_each(|path| each(path));
        parents.extend(paths.into_iter().rev());
    }
    Ok(())
}

pub(super) fn get(client: &Client, call: &Call) -> Outcome {
    let path = call.path()?;
    let node = client.get(path, call.has_option("w")).wait().or_cli_error(path)?;
    let data = node.data.as_deref().unwrap_or(b"null");
    match (call.has_option("x"), call.has_option("b")) {
        (true, _) => out(print::hex_dump(data)),
        (_, true) => out(STANDARD.encode(data)),
        _ => out(ringkeeper_wire::codec::jute::decode_utf8(data)),
    }
    stat_if_asked(call, &node.stat)
}

pub(super) fn stat(client: &Client, call: &Call) -> Outcome {
    let path = call.path()?;
    client.stat(path, call.has_option("w")).wait().or_cli_error(path).map(|stat| print::stat(&stat))
}

pub(super) fn count(client: &Client, call: &Call) -> Outcome {
    let path = call.path()?;
    client.descendant_count(path).wait().or_cli_error(path).map(out)
}

pub(super) fn ephemerals(client: &Client, call: &Call) -> Outcome {
    let prefix = check_path(call.argument(0).unwrap_or("/"))?;
    let found = client.ephemerals(prefix).wait();
    if let Some(text) = found.as_ref().err().and_then(|error| handled_message(error, "null")) {
        return Err(text.into());
    }
    found.or_cli_error("").map(|paths| out(format!("[{}]", paths.join(", "))))
}

pub(super) fn sync(client: &Client, call: &Call) -> Outcome {
    match client.sync(call.path()?).wait() {
        Ok(()) => out("Sync is OK"),
        Err(Error::Refused(code)) => out(format!("Sync has failed. rc={}", code.code())),
        Err(Error::Expired) => out("Sync has failed. rc=-112"),
        Err(_) => out("Sync has failed. rc=-4"),
    }
    Ok(())
}

pub(super) fn create(client: &Client, call: &Call) -> Outcome {
    let (path, lifetime, is_sequential) = (call.argument(0)?, lifetime(call)?, call.has_option("s"));
    let acl = call.argument(2).map_or_else(|_| OPEN_ACL.to_vec(), parse_acl);
    // The server appends digits to a sequential path, so such a path may end with a slash.
    check_path(&format!("{path}{}", if is_sequential { "1" } else { "" }))?;
    if acl.is_empty() {
        err(exception(&INVALID_ACL, ""));
        return Err(INVALID_ACL).or_cli_error("null");
    }
    let data = call.argument(1).ok().map(Vec::from);
    let created = client.create(NewNode { path: path.to_owned(), data, acl, lifetime, is_sequential }).wait();
    match &created {
        Ok(path) => err(format!("Created {path}")),
        Err(error) if *error == INVALID_ACL => err(exception(error, path)),
        Err(Error::Refused(ErrorCode::EphemeralOnLocalSession)) => {
            err("Unable to create ephemeral node on a local session")
        }
        Err(_) => {}
    }
    created.or_cli_error(path).map(drop)
}

fn lifetime(call: &Call) -> Outcome<Lifetime> {
    if call.has_option("c") && (call.has_option("e") || call.has_option("s")) {
        return Err("-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential.".into());
    }
    let ttl = call.value("t").map(str::parse).transpose().map_err(|_| "-t argument must be a long value")?;
    match (ttl, call.has_option("e"), call.has_option("c")) {
        (Some(_), true, _) => Err("TTLs cannot be used with Ephemeral znodes".into()),
        (Some(_), _, true) => Err("TTLs cannot be used with Container znodes".into()),
        (Some(ms @ 1..=TTL_MS_MAX), ..) => Ok(Lifetime::Ttl(ms)),
        (Some(_), ..) => Err(format!("ttl must be positive and cannot be larger than: {TTL_MS_MAX}").into()),
        (None, true, _) => Ok(Lifetime::Ephemeral),
        (None, _, true) => Ok(Lifetime::Container),
        (None, ..) => Ok(Lifetime::Persistent),
    }
}

pub(super) fn set(client: &Client, call: &Call) -> Outcome {
    let text = call.argument(1)?;
    let data = if call.has_option("b") { from_base64(text)? } else { text.into() };
    let (version, path) = (call.version()?, call.path()?);
    stat_if_asked(call, &client.set(path, Some(data), version).wait().or_cli_error(path)?)
}

/// Decodes as Java does: padding is optional but must be correct if present, and trailing bits are ignored.
fn from_base64(text: &str) -> Outcome<Vec<u8>> {
    const WRONG_END: &str = "Input byte array has wrong 4-byte ending unit";
    let padding = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '+' || c == '/');
    let digits = &text[..text.len() - padding.len()];
    let end = digits.len().next_multiple_of(4);
    let why = match (padding.chars().next(), digits.len() % 4) {
        _ if text.chars().count() == 1 => "Input byte[] should at least have 2 bytes for base64 bytes".to_owned(),
        (Some(other), _) if other != '=' => {
            let byte = u8::try_from(other).unwrap_or(b'?') as i8;
            format!("Illegal base64 character {}{:x}", if byte < 0 { "-" } else { "" }, byte.unsigned_abs())
        }
        (Some(_), 0) => WRONG_END.to_owned(),
        (Some(_), 2) if !padding.starts_with("==") => WRONG_END.to_owned(),
        (_, 1) => "Last unit does not have enough valid bits".to_owned(),
        _ if text.len() > end => format!("Input byte array has incorrect ending byte at {end}"),
        _ => {
            let lenient = GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
            return lenient.decode(digits).map_err(|error| CliError::from(error.to_string()));
        }
    };
    Err(CliError::uncaught_exception("lang.IllegalArgumentException", &why))
}

pub(super) fn delete(client: &Client, call: &Call) -> Outcome {
    if call.arguments.len() > 1 {
        err("'delete path [version]' has been deprecated. Please use 'delete [-v version] path' instead.");
    }
    let (path, version) = (call.argument(0)?, call.version()?);
    client.delete(check_path(path)?, version).wait().or_cli_error(path)
}

pub(super) fn delete_all(client: &Client, call: &Call) -> Outcome {
    let batch: i32 = call.value("b").map_or(Ok(1000), str::parse).map_err(|_| "-b argument must be an int value")?;
    let (mut all, mut level) = (Vec::new(), vec![call.path()?.to_owned()]);
    while !level.is_empty() {
        let mut next = Vec::new();
        for (parent, children) in pipelined(level.iter().map(|parent| (parent, client.children(parent, false)))) {
            next.extend(children.wait().or_cli_error(parent)?.0.iter().map(|name| join(parent, name)));
        }
        all.extend(std::mem::replace(&mut level, next));
    }
    if batch <= 0 {
        return all.iter().rev().try_for_each(|path| client.delete(path, ANY_VERSION).wait().or_cli_error(path));
    }
    let changes: Vec<_> = all.into_iter().rev().map(|path| Change::Delete { path, version: ANY_VERSION }).collect();
    if !changes.chunks(batch as usize).all(|changes| matches!(client.multi(changes).wait(), Ok(Ok(_)))) {
        err("Failed to delete some node(s) in the subtree!");
    }
    Ok(())
}

pub(super) fn get_acl(client: &Client, call: &Call) -> Outcome {
    let path = call.path()?;
    let (list, stat) = client.acl(path).wait().or_cli_error(path)?;
    // Apache prints an id in Jute's CSV form: each string starts with `'`, and these characters are percent-encoded.
    let field = |text: &str| {
        "%\0\n\r,}".chars().fold(format!("'{text}"), |text, c| text.replace(c, &format!("%{:02X}", u32::from(c))))
    };
    for Acl { perms, id } in list {
        out(format!("{},{}\n: {}", field(&id.scheme), field(&id.id), Perms::letters(perms)));
    }
    stat_if_asked(call, &stat)
}

pub(super) fn set_acl(client: &Client, call: &Call) -> Outcome {
    let (list, version, path) = (parse_acl(call.argument(1)?), call.version()?, call.path()?);
    if call.has_option("R") {
        return visit(client, path, false, |path| {
            if let Err(error) = client.set_acl(path, &list, version).wait() {
                ringkeeper_sys::out!("{}", exception(&error, if list.is_empty() { "" } else { path }));
            }
        });
    }
    if list.is_empty() {
        return Err(INVALID_ACL).or_cli_error("null");
    }
    stat_if_asked(call, &client.set_acl(path, &list, version).wait().or_cli_error(path)?)
}

/// An entry that cannot be read is left out, with a complaint.
fn parse_acl(text: &str) -> Vec<Acl> {
    let (mut list, entries) = (Vec::new(), text.trim_end_matches(','));
    // Split as Java does: an empty text has one empty entry, but a text of only commas has none.
    for entry in entries.split(',').filter(|_| text.is_empty() || !entries.is_empty()) {
        let Some((scheme, id, letters)) = ringkeeper_state::tree::acl_input::parts(entry) else {
            err(format!("{entry} does not have the form scheme:id:perm"));
            continue;
        };
        letters.chars().filter(|c| Perms::of_letter(*c).is_none()).for_each(|c| err(format!("Unknown perm type: {c}")));
        let perms = letters.chars().filter_map(Perms::of_letter).fold(0, |all, one| all | one);
        list.push(Acl { perms, id: Id::new(scheme, id) });
    }
    list
}

pub(super) fn add_watch(cli: &mut ZkCli, client: &Client, call: &Call) -> Outcome {
    cli.watches_recursively = match (call.arguments.len(), call.value("m").map(str::to_uppercase).as_deref()) {
        (1, None) => cli.watches_recursively,
        (1, Some("PERSISTENT")) => false,
        (1, Some("PERSISTENT_RECURSIVE")) => true,
        _ => return Err(call.usage()),
    };
    let path =
        call.path().map_err(|error| CliError::uncaught_exception("lang.IllegalArgumentException", &error.text))?;
    client.add_watch(path, cli.watches_recursively).wait().or_cli_error(path)
}

pub(super) fn remove_watches(cli: &mut ZkCli, client: &Client, call: &Call) -> Outcome {
    use WatchType::*;
    let types = [("c", Children), ("d", Data), ("p", Persistent), ("r", Recursive)];
    let which = types.into_iter().find(|(option, _)| call.has_option(option)).map_or(Any, |(_, which)| which);
    let path = call.path()?;
    let local_watches = client.forget_watches(path, which);
    let removed = client.remove_watches(path, which).wait();
    if local_watches.is_empty() {
        return Err(Error::Refused(ErrorCode::NoWatcher)).or_cli_error(path);
    }
    // With `-l`, removing the watches locally is enough, so an error from the server is ignored.
    if !call.has_option("l") {
        removed.or_cli_error(path)?;
    }
    let event = |watch| match watch {
        Watch::Data | Watch::Exist => "DataWatchRemoved",
        Watch::Child => "ChildWatchRemoved",
        Watch::Persistent | Watch::Recursive => "PersistentWatchRemoved",
    };
    let mut events: Vec<_> = local_watches.into_iter().map(event).collect();
    events.dedup();
    events.iter().for_each(|event| cli.print_event("SyncConnected", event, path));
    Ok(())
}
