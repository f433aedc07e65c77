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
    loop {
        let (names, _) = client.children(path, false).wait()?;
        let contenders = names.iter().map(|name| format!("{path}/{name}"));
        let Some(predecessor) = contenders.filter(|other| *other < own).max() else {
            let fencing_token = client.stat(&own, false).wait()?.czxid;
            return Ok(Lock { client, fencing_token });
        };
        if client.get(&predecessor, true).found()?.is_some() {
            // The watch or a change of the session's state ends the wait.
            events.recv().map_err(|_| Error::Expired)?;
        }
    }
}

#[cfg(not(test))]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("usage: lock HOST:PORT[,HOST:PORT...]")?;
    let lock = acquire(&Options::new(&servers)?, "/report-lock")?;
    // In any other state, somebody else may have the lock by now.
    if lock.client.status().state != ringkeeper_client::State::Connected {
        return Err("the lock may be lost".into());
    }
    println!("{}", lock.fencing_token.0);
    Ok(())
}
