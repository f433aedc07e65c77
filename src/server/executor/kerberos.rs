//! Runs Kerberos logins on a helper thread, because the system's GSSAPI library reads files and would block the
//! executor.
//!
//! The exchange follows RFC 4752. Both sides exchange tokens until they are authenticated. The server then offers
//! security layers (always "no protection"), and the client accepts.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use ringkeeper_auth::sasl::{Ticket, TicketNews, TicketOrder};
use ringkeeper_sys::clock;
use ringkeeper_sys::gssapi::{Accepted, Acceptor, Context, KerberosCall, PLAIN};
use tokio::sync::mpsc::UnboundedReceiver;

use super::helper::Helper;
use super::queues::News;
use super::wake::Wake;
use crate::clients::waiting_room::FairQueue;
use crate::peers::MemberTickets;

/// The thread for one side of logins. `Key` names a connection.
pub(crate) type Logins<Key> = Helper<(Key, TicketOrder), (Key, TicketNews)>;

/// Whether a thread accepts logins or logs in to other members, with the credentials for that.
pub(crate) enum Side {
    Accepts(Arc<Acceptor>),
    Initiates(Arc<MemberTickets>),
}

pub(crate) fn start<Key: Ord + Copy + Send + 'static>(side: Side, executor: Arc<Wake>) -> io::Result<Logins<Key>> {
    Helper::start("logins", executor, move |orders, results| work(&side, orders, &results))
}

/// The thread's loop. It queues the orders of each connection, and runs one step of one login at a time.
fn work<Key: Ord + Copy>(
    side: &Side,
    mut orders: UnboundedReceiver<(Key, TicketOrder)>,
    results: &News<(Key, TicketNews)>,
) {
    let mut logins: BTreeMap<Key, Login> = BTreeMap::new();
    let mut waiting: BTreeMap<Key, VecDeque<TicketOrder>> = BTreeMap::new();
    // Logins in progress go before new logins.
    let (mut in_progress, mut new_logins) = (VecDeque::new(), FairQueue::new());
    loop {
        // Block only if no work is waiting.
        let Ok(first) = waiting.is_empty().then(|| orders.blocking_recv().ok_or(())).transpose() else { return };
        // Orders of connections that have ended are dropped. So the queue is no longer than the list of connections.
        for (key, order) in first.into_iter().chain(std::iter::from_fn(|| orders.try_recv().ok())) {
            if order == TicketOrder::Forget {
                // The connection has ended. An outgoing login that is still in `logins` never finished.
                if let (Some(Login::Initiating(_, service)), Side::Initiates(tickets)) = (logins.remove(&key), side) {
                    tickets.renew_soon(&service); // The other member has not accepted the ticket.
                }
                waiting.remove(&key);
            } else {
                waiting.entry(key).or_default().push_back(order);
                if logins.contains_key(&key) {
                    in_progress.push_back(key)
                } else {
                    new_logins.enter((), key, clock::mono())
                }
            }
        }
        // Remove closed connections only when they are the majority, to avoid a scan for each login.
        if new_logins.len() > 2 * waiting.len() {
            new_logins.retain(clock::mono(), |key| waiting.contains_key(key));
        }
        if let Some(key) = in_progress.pop_front().or_else(|| new_logins.next(clock::mono()))
            && let Some(mut queue) = waiting.remove(&key)
            && let Some(order) = queue.pop_front()
        {
            waiting.extend((!queue.is_empty()).then_some((key, queue)));
            let ticket = step(side, logins.remove(&key), order).map(|(ticket, next)| {
                logins.extend(next.map(|login| (key, login)));
                ticket
            });
            results.send([(key, ticket)]);
        }
    }
}

/// A login that waits for the next token of the other side.
enum Login {
    Accepting(Context),
    /// The client has proved that it is this principal, and has been sent the server's token. Its empty reply is due.
    Authenticated(Context, String),
    /// This principal has been sent the offer of security layers, and must accept it.
    Offered(Context, String),
    /// This server has sent its ticket for this principal.
    Initiating(KerberosCall, String),
}

/// The result of a step, and the login if another step follows.
type StepResult = Result<(Ticket, Option<Login>), String>;

/// Advances a login. `Judge` checks a token from a client. `Call` starts a login to another member, and `Answer`
/// accepts that member's offer.
fn step(side: &Side, login: Option<Login>, order: TicketOrder) -> StepResult {
    match (side, order, login) {
        (Side::Accepts(acceptor), TicketOrder::Judge { token }, None) => accept(acceptor, acceptor.context(), &token),
        (Side::Accepts(acceptor), TicketOrder::Judge { token }, Some(Login::Accepting(context))) => {
            accept(acceptor, context, &token)
        }
        (_, TicketOrder::Judge { token }, Some(Login::Authenticated(context, principal))) if token.is_empty() => {
            offer(context, principal)
        }
        (_, TicketOrder::Judge { token }, Some(Login::Offered(context, principal))) => {
            let answer = context.unwrap(&token)?;
            // The chosen layer (1: no protection), three bytes of buffer size, and the optional authorization identity.
            let Some(([1, ..], authorization_id)) = answer.split_first_chunk::<4>() else {
                return Err("the client asks for protection that was not offered".to_owned());
            };
            let authorization_id = if authorization_id.is_empty() {
                principal.clone()
            } else {
                String::from_utf8_lossy(authorization_id).into()
            };
            Ok((Ticket { token: None, client: Some((principal, authorization_id)) }, None))
        }
        (Side::Initiates(tickets), TicketOrder::Call { service }, None) => {
            let (call, token) = tickets.call(&service)?;
            send_token(token, Some(Login::Initiating(call, service)))
        }
        (_, TicketOrder::Answer { offer }, Some(Login::Initiating(call, _))) => send_token(call.answer(&offer)?, None),
        _ => Err("received an unexpected Kerberos token".to_owned()),
    }
}

fn accept(acceptor: &Acceptor, mut context: Context, token: &[u8]) -> StepResult {
    if token.is_empty() {
        return Err("the token is empty".to_owned());
    }
    let Accepted { token, client } = acceptor.accept(&mut context, token)?;
    match client {
        None => send_token(token, Some(Login::Accepting(context))),
        Some(principal) if token.is_empty() => offer(context, principal),
        Some(principal) => send_token(token, Some(Login::Authenticated(context, principal))),
    }
}

fn offer(context: Context, principal: String) -> StepResult {
    send_token(context.wrap(&PLAIN)?, Some(Login::Offered(context, principal)))
}

fn send_token(token: Vec<u8>, next: Option<Login>) -> StepResult {
    Ok((Ticket { token: Some(token), client: None }, next))
}
