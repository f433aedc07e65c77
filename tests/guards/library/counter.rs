//! Increments a shared counter with compare-and-set: `cargo run --release --example counter -- 127.0.0.1:2181`.

use ringkeeper::base::ErrorCode::{BadVersion, NodeExists};
use ringkeeper::client::{Client, Error, NewNode, Options};

const PATH: &str = "/counter";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("usage: counter HOST:PORT[,HOST:PORT...]")?;
    let client = Client::connect(&Options::new(&servers)?)?;

    match client.create(NewNode::new(PATH, b"0")).wait() {
        Ok(_) | Err(Error::Refused(NodeExists)) => {}
        Err(error) => return Err(error.into()),
    }
    loop {
        let node = client.get(PATH, false).wait()?;
        let next = str::from_utf8(node.bytes())?.parse::<u64>()? + 1;
        match client.set(PATH, Some(next.to_string().into_bytes()), node.stat.version).wait() {
            Ok(_) => {
                println!("{next}");
                return Ok(());
            }
            // Another client wrote first: read again.
            Err(Error::Refused(BadVersion)) => {}
            // After ConnectionLoss the write may have been applied, so a retry could count twice.
            Err(error) => return Err(error.into()),
        }
    }
}
