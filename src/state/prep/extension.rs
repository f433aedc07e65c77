//! Turns Keeper's writes into ZooKeeper's own transactions, in the form that `extension::Done` describes.

use std::borrow::Cow;

use ringkeeper_wire::base::{ErrorCode, Perms, Stat};
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::txn::Txn;

use super::Prep;

impl Prep<'_> {
    /// The transaction that takes the place of an operation that changes nothing.
    const NOTHING: Txn<'static> = Txn::Check { path: Cow::Borrowed("/"), version: 0 };

    /// Appends the transactions for one operation of a multi. A recursive removal fails with MarshallingError if the
    /// multi would get more than `count_max` of them, or paths of more than `bytes_max`.
    #[doc(hidden)]
    pub fn prepare_write<'a>(
        &self,
        op: &Write<'a>,
        (count_max, bytes_max): (usize, usize),
        txns: &mut Vec<Txn<'a>>,
    ) -> Result<(), ErrorCode> {
        use ErrorCode::*;
        let unless = |harmless: &[ErrorCode], outcome| match outcome {
            Err(code) if harmless.contains(&code) => Ok(Prep::NOTHING),
            outcome => outcome,
        };
        let txn = match op {
            Write::Plain(op) => self.prepare_op(op),
            Write::CheckNotExists { path, version } => {
                unless(&[NoNode, BadVersion], self.check(path.clone(), *version).and(Err(NodeExists)))
            }
            Write::CreateIfNotExists(create) if matches!(create.flags, 2 | 3) => Err(BadArguments),
            Write::CreateIfNotExists(create) => unless(&[NodeExists], self.create(create)),
            Write::CheckStat { path, version, stat } => {
                let txn = self.check(path.clone(), *version)?;
                if is_like(&self.node(path)?.stat(), stat) { Ok(txn) } else { Err(BadVersion) }
            }
            Write::TryRemove { path, version } => {
                unless(&[NoNode, BadVersion, NotEmpty], self.delete(path.clone(), *version))
            }
            Write::RemoveRecursive { path, limit } => {
                let room = (count_max.saturating_sub(txns.len()), bytes_max);
                unless(&[NoNode], self.remove_recursive(path, *limit, room, txns).map(|()| Prep::NOTHING))
            }
        }?;
        txns.push(txn);
        Ok(())
    }

    /// Appends the deletions, children first; none if one of them is refused.
    fn remove_recursive(
        &self,
        path: &str,
        limit: u32,
        (count_max, bytes_max): (usize, usize),
        txns: &mut Vec<Txn<'_>>,
    ) -> Result<(), ErrorCode> {
        let mut doomed = vec![self.deletable(path)?];
        let count = doomed[0].descendant_count() + 1;
        if count > limit as usize {
            return Err(ErrorCode::NotEmpty);
        }
        let mut bytes = 0;
        for at in 0..count {
            let node = doomed[at];
            self.require(&node, Perms::DELETE)?;
            bytes += node.znode().path_bytes().len();
            if count > count_max || bytes > bytes_max {
                return Err(ErrorCode::MarshallingError);
            }
            doomed.extend(self.tree.child_nodes(&node));
        }
        txns.extend(
            doomed.iter().rev().map(|node| Txn::Delete { path: node.path().to_owned().into(), container: false }),
        );
        Ok(())
    }
}

/// Whether each field of `wanted` is -1, or that of `stat`.
fn is_like(stat: &Stat, wanted: &Stat) -> bool {
    let fields = |it: &Stat| {
        let small = [it.version, it.cversion, it.aversion, it.data_length, it.num_children].map(i64::from);
        [it.czxid.0, it.mzxid.0, it.pzxid.0, it.ctime.0, it.mtime.0, it.ephemeral_owner.0].into_iter().chain(small)
    };
    fields(stat).zip(fields(wanted)).all(|(field, wanted)| wanted == -1 || wanted == field)
}
