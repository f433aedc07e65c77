//! Listings, multis and deletions on parents that have grown side by side.

use ringkeeper_wire::codec::opcode::OpCode;

use super::rig::{CLIENTS, DATA, Rig, create, delete, multi, set_data};
use super::{meter, wire};

const PARENTS: usize = 32;
const CHILDREN: usize = 1000;

fn parent(number: usize) -> String {
    format!("/table-{:02}", number % PARENTS)
}

/// Its name has 41 bytes.
fn child(number: usize) -> String {
    format!("{}/{:041}", parent(number), number * 2_654_435_761 % (1 << 32))
}

fn write_all(rig: &mut Rig, requests: &[Vec<u8>]) {
    for turn in requests.chunks(CLIENTS) {
        turn.iter().enumerate().for_each(|(client, request)| rig.ask(rig.conns[client], request));
        rig.carry_out();
    }
}

fn count_writes(rig: &mut Rig, name: &str, requests: impl Iterator<Item = Vec<u8>>) {
    let requests = Vec::from_iter(requests);
    meter::count(&format!("{name}, on all cores"), requests.len(), || write_all(rig, &requests));
}

fn count_reads(rig: &mut Rig, name: &str, op: OpCode) {
    let requests = Vec::from_iter((0..PARENTS).map(|number| wire::read(1, op, &parent(number))));
    meter::count(name, PARENTS, || {
        for request in &requests {
            rig.ask(rig.conns[0], request);
            assert!(rig.send() >= 45 * CHILDREN);
        }
    });
}

pub(crate) fn count() {
    let (rig, end) = (&mut Rig::new(), PARENTS * CHILDREN);
    write_all(rig, &Vec::from_iter((0..PARENTS).map(|number| create(1, &parent(number), &[7; 45 * CHILDREN]))));
    write_all(rig, &Vec::from_iter((0..end).map(|number| create(1, &child(number), &DATA))));
    let young = 2 * end..2 * end + 4 * CLIENTS;
    let creates = || young.clone().map(|number| create(1, &child(number), &DATA));
    let deletes = || young.clone().map(|number| delete(1, &child(number)));
    // Tables grow to their size.
    write_all(rig, &Vec::from_iter(creates().chain(deletes())));
    count_writes(rig, "create below a grown parent", creates());
    count_writes(rig, "delete below a grown parent", deletes());
    count_reads(rig, "first listing of 45 kB", OpCode::GetChildren2);
    count_reads(rig, "getData of 45 kB", OpCode::GetData);
    count_reads(rig, "listing of 45 kB", OpCode::GetChildren2);
    write_all(rig, &Vec::from_iter((end..end + PARENTS).map(|number| create(1, &child(number), &DATA))));
    count_reads(rig, "listing of 45 kB after a change", OpCode::GetChildren2);
    count_writes(rig, "create below a listed parent", creates());
    count_writes(rig, "delete below a listed parent", deletes());
    let five = |number| {
        let (one, other, old) = (child(number), child(number + 7), child(number * 31 % end));
        let creates = [create(1, &one, &DATA), create(1, &other, &DATA)];
        multi(&[&creates[..], &[set_data(1, &old, &DATA), delete(1, &one), delete(1, &other)]].concat())
    };
    count_writes(rig, "multi of five changes", young.map(five));
    let by_parent = (0..8).flat_map(|first| (first..end + PARENTS).step_by(PARENTS));
    count_writes(rig, "delete of a grown subtree", by_parent.map(|number| delete(1, &child(number))));
    assert_eq!(rig.replica.tree().get(&parent(7)).unwrap().num_children(), 0);
}
