//! Clients that write to the index, read from it, and purge. Their calls and results are recorded
//! in the histories.

use std::sync::Arc;

use shoal_proto::id::OBJECT_REF_BYTES;
use shoal_proto::limits::WRITE_DEADLINE_MS;
use shoal_proto::wire::v1::{self, command::Command, fence_matcher::Matcher};
use shoal_proto::{NodeId, ObjectId};

use super::super::index::Holding;
use super::super::raft::simulated::{now_us, sleep_ms};
use super::history::{HoldingOp, KeyOp};
use super::linear::TimedOp;
use super::node::{SimSuperNode, info};
use super::rng::SimRng;
use super::world::{SimWorld, object_key, path, site, tag};

/// The first id of a writer.
const WRITERS: u64 = 200;
/// The numbers of writers, objects per writer, and readers.
pub(super) const WRITERS_COUNT: u64 = 2;
const OBJECTS: u64 = 2;
pub(super) const READERS_COUNT: u64 = 2;
/// Longest pause between two operations of one client, in milliseconds.
const OP_EVERY_MS: u64 = 300;
/// Longer than a super-node repeats a command: a late attempt must not be applied after the next
/// operation.
const CALL_TIMEOUT_MS: u64 = WRITE_DEADLINE_MS + 500;
/// How long a purge may take, in milliseconds.
const PURGE_TIMEOUT_MS: u64 = 20_000;

fn object(writer: u64, number: u64) -> ObjectId {
    let name = [writer.to_le_bytes(), number.to_le_bytes()].concat();
    ObjectId::new(*blake3::hash(&name).as_bytes())
}

/// Selects a random super-node. Returns the route from `me` to it.
pub(super) fn random_route(world: &SimWorld, me: u64, rng: &mut SimRng) -> Option<(u64, u64)> {
    let mut all: Vec<u64> = world.super_nodes().iter().map(|node| node.id).collect();
    // The last calls must succeed, and a super-node may still run after its removal.
    if world.histories.is_over() {
        let voters = world.check.voters();
        all.retain(|id| voters.iter().any(|voters| voters.contains(id)));
    }
    (!all.is_empty()).then(|| (me, rng.pick(&all)))
}

/// Writes, one operation after the other.
pub(super) async fn write(world: Arc<SimWorld>, number: u64) {
    let me = WRITERS + number;
    let mut rng = world.rng.fork("writer", number);
    let put =
        v1::PutMember { node: Some(info(me, v1::Role::Node)), session_id: me, super_node_id: 1 };
    while submit(&world, me, &mut rng, Command::PutMember(put.clone())).await.is_none() {
        sleep_ms(OP_EVERY_MS).await;
    }
    for value in 1.. {
        sleep_ms(rng.below(OP_EVERY_MS) + 1).await;
        if world.histories.is_over() {
            return;
        }
        let of = rng.below(OBJECTS);
        let value = if rng.one_in(5) { 0 } else { value };
        let object = object(me, of);
        let named = &object.as_bytes()[..OBJECT_REF_BYTES];
        let mut holders = v1::NodeHolders { node_id: me, ..Default::default() };
        match value {
            0 => holders.gone = named.to_vec().into(),
            value => holders.partial.push(v1::PartialHolding {
                object_ref: named.to_vec().into(),
                chunks: (value as u32).to_le_bytes().to_vec().into(),
            }),
        }
        let command = Command::Holders(holders);
        // Record the operation before the call, because the world may end during it.
        let called = TimedOp { op: HoldingOp::Write(value), called: now_us(), returned: None };
        world.histories.record_holding_op((me, of), called);
        let done = submit(&world, me, &mut rng, command).await;
        world.trace_event(format_args!("{me} writes {value} to {of}: {done:?}"));
        if done.is_some() {
            world.histories.record_write_returned((me, of), now_us());
        }
    }
}

async fn submit(world: &Arc<SimWorld>, me: u64, rng: &mut SimRng, command: Command) -> Option<()> {
    let route = random_route(world, me, rng)?;
    let (_waiting, caller) = tokio::sync::watch::channel(());
    let call = move |node: Arc<SimSuperNode>| {
        let command = command.clone();
        let mut caller = caller.clone();
        // Like the batcher, which stops repeating a command when its caller has given up.
        async move {
            tokio::select! {
                biased;
                outcome = node.submit(command) => outcome,
                _ = caller.changed() => None,
            }
        }
    };
    let (_, reply) = world.call_super_node(route, CALL_TIMEOUT_MS, call).await?;
    if reply.refused {
        world.check.report_violation("a member may announce", format!("{me} is refused"));
    }
    Some(())
}

/// Reads linearizably, one operation after the other.
pub(super) async fn read(world: Arc<SimWorld>, number: u64) {
    let me = WRITERS + 50 + number;
    let mut rng = world.rng.fork("reader", number);
    while !world.histories.is_over() {
        sleep_ms(rng.below(OP_EVERY_MS) + 1).await;
        let of = (WRITERS + rng.below(WRITERS_COUNT), rng.below(OBJECTS));
        read_once(&world, me, of, &mut rng).await;
    }
}

async fn read_once(world: &Arc<SimWorld>, me: u64, register: (u64, u64), rng: &mut SimRng) -> bool {
    let Some(route) = random_route(world, me, rng) else { return false };
    let id = object(register.0, register.1);
    let called = now_us();
    let call = move |node: Arc<SimSuperNode>| node.read_holding(id, NodeId(register.0));
    let Some(found) = world.call_super_node(route, CALL_TIMEOUT_MS, call).await else {
        return false;
    };
    let value = match found {
        None => 0,
        Some(Holding::Complete) => u64::MAX,
        Some(Holding::Bitmap(bytes)) => {
            bytes.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
        }
    };
    world.trace_event(format_args!("{me} reads {value} of {register:?}"));
    let op = HoldingOp::Read(value);
    world.histories.record_holding_op(register, TimedOp { op, called, returned: Some(now_us()) });
    true
}

/// Reads everything that was ever written once more.
pub(super) async fn read_all(world: &Arc<SimWorld>) -> bool {
    let mut rng = world.rng.fork("last reads", 0);
    for writer in 0..WRITERS_COUNT {
        for number in 0..OBJECTS {
            let of = (WRITERS + writer, number);
            let mut tries = 0;
            while !read_once(world, WRITERS + 99, of, &mut rng).await {
                tries += 1;
                if tries > 5 {
                    return false;
                }
            }
        }
    }
    true
}

/// Changes the origin and purges, one after the other.
pub(super) async fn purge(world: Arc<SimWorld>, number: u64) {
    let mut rng = world.rng.fork("purger", number);
    while !world.histories.is_over() {
        sleep_ms(rng.below(world.plan.purge_every_ms) + 1).await;
        purge_once(&world, number, &mut rng).await;
    }
}

/// Makes one change and one purge; returns whether the purge returned.
pub(super) async fn purge_once(world: &Arc<SimWorld>, number: u64, rng: &mut SimRng) -> bool {
    let key = rng.below(u64::from(world.plan.keys)) as u8;
    if !rng.one_in(4) {
        let version = world.publish_at_origin(key);
        let op = KeyOp::Update(version);
        let now = now_us();
        world.trace_event(format_args!("the origin has {key} version {version}"));
        world.histories.record_key_op(key, TimedOp { op, called: now, returned: Some(now) });
    }
    let (matcher, matches) = matcher(key, rng);
    let soft = rng.one_in(4);
    let called = now_us();
    let Some(route) = random_route(world, WRITERS + 80 + number, rng) else { return false };
    // Every other hard purge of a site is a deployment.
    let deployed_at_s = if key.is_multiple_of(2) { 0 } else { 1 + called / 1_000_000 };
    let description = format!("{matcher:?}, soft {soft}, deployed at {deployed_at_s}");
    let call = move |node: Arc<SimSuperNode>| {
        node.purge(v1::FenceMatcher { matcher: Some(matcher.clone()), soft, deployed_at_s })
    };
    let result = world.call_super_node(route, PURGE_TIMEOUT_MS, call).await;
    let returned = result.map(|_| now_us());
    world.trace_event(format_args!("{key} purged by {description}: {result:?}"));
    for key in (0..world.plan.keys).filter(|key| matches(*key)) {
        world.histories.record_key_op(key, TimedOp { op: KeyOp::Purge, called, returned });
    }
    returned.is_some()
}

/// Creates a matcher for this key, and a function that tells which keys it matches.
fn matcher(target: u8, rng: &mut SimRng) -> (Matcher, Box<dyn Fn(u8) -> bool + Send>) {
    let labelled = |label| v1::LabelMatcher { site: site(target).to_owned(), label };
    let same_site = move |key: u8| site(key) == site(target);
    match rng.below(6) {
        0 => (Matcher::Site(site(target).to_owned()), Box::new(same_site)),
        1 => (
            Matcher::Prefix(labelled(path(target))),
            Box::new(move |key| same_site(key) && path(key) == path(target)),
        ),
        2 => (
            Matcher::Tag(labelled(tag(target))),
            Box::new(move |key| same_site(key) && tag(key) == tag(target)),
        ),
        _ => (Matcher::Key(object_key(target).to_wire()), Box::new(move |key| key == target)),
    }
}
