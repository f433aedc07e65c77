//! Kerberos as the state machines see it (RFC 4752). Its library reads files and asks the KDC, so a driver does that
//! work.
//!
//! ```text
//!   caller   Call --ticket--> Judge   server
//!          Answer <--offer---           the offer of protection, which here is none, is signed with the ticket's key
//!                 -accepted-> Judge
//! ```

/// One step of one login. Each but `Forget` is answered by [`TicketNews`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TicketOrder {
    /// Verify a caller's token.
    Judge { token: Box<[u8]> },
    /// Get a ticket for this principal.
    Call { service: String },
    /// Check the offer of the server that was called, and accept it.
    Answer { offer: Box<[u8]> },
    /// The connection needs no more steps.
    Forget,
}

/// Errors: why the login has failed.
pub type TicketNews = Result<Ticket, String>;

/// The result of a good step.
#[derive(Debug)]
pub struct Ticket {
    /// For the other side.
    pub token: Option<Vec<u8>>,
    /// After a caller's last token: its principal, and the name under which it wants to act.
    pub client: Option<(String, String)>,
}
