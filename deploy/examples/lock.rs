//! Takes a lock and prints its fencing token: `cargo run --release --example lock -- 127.0.0.1:2181`.

use std::sync::mpsc::channel;

use ringkeeper_client::{Client, Error, ErrorCode, Lifetime, NewNode, Options, Zxid};

/// A lock with a session of its own. Dropping the lock ends the session, and so releases it. After an error the session
/// ends too, which removes even a znode whose creation was never answered.
pub struct Lock {
    pub client: Client,
    /// Greater for each later holder. The protected resource must refuse a token below the greatest that it has seen.
    pub fencing_token: Zxid,
}

/// A contender's place in the queue. Curator and `ringkeeper shell lock` put a prefix before `lock-`.
/// Kazoo names its contenders differently, and cannot share this lock.
fn sequence(name: &str) -> Option<u64> {
    name.rsplit_once("lock-")?.1.parse().ok()
}

/// From 2^31 - 1 on, numbers repeat or turn negative, and no longer show who came first.
pub fn own_place(znode: &str) -> Result<u64, Error> {
    let place = sequence(znode).filter(|number| *number < i32::MAX as u64);
    place.ok_or_else(|| Error::Protocol(format!("the sequence number of {znode} has overflowed; use a new path")))
}

pub fn acquire(options: &Options, path: &str) -> Result<Lock, Error> {
    let client = Client::connect(options)?;
    let (sender, events) = channel();
    client.listen(move |event| drop(sender.send(event)));
    match client.create(NewNode::new(path, b"")).wait() {
        Ok(_) | Err(Error::Refused(ErrorCode::NodeExists)) => {}
        Err(error) => return Err(error),
    }
    let node = NewNode::new(&format!("{path}/lock-"), b"");
    let own = client.create(NewNode { lifetime: Lifetime::Ephemeral, is_sequential: true, ..node }).wait()?;
    let place = own_place(&own)?;
    loop {
        let (names, _) = client.children(path, false).wait()?;
        let is_ahead = |name: &&String| sequence(name).is_some_and(|number| number < place);
        let Some(predecessor) = names.iter().filter(is_ahead).max_by_key(|name| sequence(name)) else {
            let fencing_token = client.stat(&own, false).wait()?.czxid;
            return Ok(Lock { client, fencing_token });
        };
        if client.get(&format!("{path}/{predecessor}"), true).found()?.is_some() {
            // The watch or a change of the session's state ends the wait.
            events.recv().map_err(|_| Error::Expired)?;
        }
    }
}

#[cfg(not(test))]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("usage: lock HOST:PORT[,HOST:PORT...]")?;
    let lock = acquire(&Options::new(&servers)?, "/report-lock")?;
    // In any other state, somebody else may have the lock by now. Even this one is no proof: an Apache follower
    // answers for a while without its leader. Only the token protects the resource.
    if lock.client.status().state != ringkeeper_client::State::Connected {
        return Err("the lock may be lost".into());
    }
    println!("{}", lock.fencing_token.0);
    Ok(())
}
