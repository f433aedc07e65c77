//! SASL: a client proves in a few steps who it is, each a token that some request carries.
//!
//! ```text
//!   jaas.rs         the login file of a Java server        names.rs       what users are called
//!   login.rs        what one section of it says            directives.rs  a token's text: name=value, ...
//!   digest_md5.rs   the mechanism DIGEST-MD5               tickets.rs     the steps of Kerberos
//! ```
//!
//! Does not know: which requests carry the tokens, what a name is allowed to do, or where chance comes from.

mod digest_md5;
mod directives;
pub mod jaas;
mod login;
mod names;
mod tickets;

pub use digest_md5::{Progress, Reply, Response, Service, answer};
pub use login::{Account, Keytab, Mechanism, Nonces, User, Users};
pub use names::{Principals, is_name};
pub use tickets::{Ticket, TicketNews, TicketOrder};
