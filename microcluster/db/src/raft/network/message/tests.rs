//! Tests that messages round-trip, and that arbitrary bytes decode to a message or an error.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::assert_matches;
use std::time::Duration;

use bytes::BytesMut;
use openraft::{EntryPayload, Membership};
use proptest::collection::vec;
use proptest::option::of as option;
use proptest::prelude::*;
use tokio_util::codec::Decoder;

use super::*;
use crate::entry::{
    Body, Command, Entry, LeaderId, LockGrant, Outcome, Outcomes, Peer, QueryResult, Request, RequestId, Scope, Shares,
    Statement, StoredMembership, TransactionGroup, Value,
};
use crate::support::fuzz::{almost, cases};

fn vote() -> impl Strategy<Value = Vote> {
    any::<(u64, u64, bool)>().prop_map(
        |(term, node, committed)| {
            if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) }
        },
    )
}

fn log_id() -> impl Strategy<Value = LogId> {
    any::<(u64, u64, u64)>().prop_map(|(term, node, index)| LogId::new(LeaderId { term, node_id: node }, index))
}

fn entry() -> impl Strategy<Value = Entry> {
    let peer = ("[a-z]{0,8}", "[0-9.:]{0,16}").prop_map(|(name, address)| Peer { name, address });
    let nodes = proptest::collection::btree_map(any::<u64>(), peer, 0..4);
    let membership = nodes.prop_map(|nodes| {
        let voters = nodes.keys().copied().collect();
        EntryPayload::Membership(Membership::new(vec![voters], nodes).unwrap())
    });
    let command = vec(any::<u8>(), 0..60).prop_map(|bytes| EntryPayload::Normal(Command(bytes.into())));
    (log_id(), prop_oneof![Just(EntryPayload::Blank), command, membership])
        .prop_map(|(log_id, payload)| Entry { log_id, payload })
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::Integer),
        any::<String>().prop_map(Value::Text),
        vec(any::<u8>(), 0..20).prop_map(Value::Blob),
    ]
}

fn request() -> impl Strategy<Value = Request> {
    let statement = || (".{0,30}", vec(value(), 0..3)).prop_map(|(sql, parameters)| Statement { sql, parameters });
    let body = prop_oneof![
        vec(statement(), 0..3).prop_map(|all| Body::Statements(all.into())),
        vec(statement(), 0..3).prop_map(Body::WithCounters),
        any::<String>().prop_map(Body::Script),
        Just(Body::Mark),
    ];
    (any::<(u64, u64, u64, i64, u64)>(), any::<Option<u64>>(), any::<bool>(), body).prop_map(
        |((origin, sequence, completed_below, time_ms, seed), only_in_term, is_core, body)| Request {
            id: RequestId { origin, sequence },
            completed_below,
            time_ms,
            seed,
            only_in_term,
            scope: if is_core { Scope::Core } else { Scope::User },
            write: body.into(),
        },
    )
}

fn call() -> impl Strategy<Value = Call> {
    let append = (vote(), option(log_id()), option(log_id()), vec(entry(), 0..4)).prop_map(
        |(vote, prev_log_id, leader_commit, entries)| {
            Call::Append(AppendEntriesRequest { vote, prev_log_id, leader_commit, entries })
        },
    );
    let submit = (request(), any::<bool>()).prop_map(|(request, resent)| {
        let preconditions = Precondition::list(request.scope == Scope::User, []);
        let terms = Terms { preconditions, ..Terms::anonymous(Duration::from_secs(1)) };
        Call::Write(Submission { resent, ..Submission::new(request) }, terms)
    });
    prop_oneof![
        append,
        (vote(), option(log_id())).prop_map(|(vote, last)| Call::Vote(VoteRequest::new(vote, last))),
        submit,
        option((any::<u64>(), vote()).prop_map(|(node_id, vote)| Follower { node_id, vote })).prop_map(Call::ReadIndex),
        Just(()).prop_map(|()| Call::Ping),
        Just(()).prop_map(|()| Call::Campaign),
        Just(()).prop_map(|()| Call::Clock),
        Just(()).prop_map(|()| Call::Speed),
        Just(()).prop_map(|()| Call::Report),
        Just(()).prop_map(|()| Call::VersionFloor),
        Just(()).prop_map(|()| Call::Activity),
        any::<u32>().prop_map(Call::Cancel),
        any::<u64>().prop_map(|lease| Call::Lock(LockCall::Renew { lease })),
        option(log_id()).prop_map(Call::PreVote),
        any::<u64>().prop_map(Call::Digest),
        any::<String>().prop_map(Call::Condemn),
        any::<u64>().prop_map(Call::Findings),
        any::<String>().prop_map(Call::Damaged),
        Just(()).prop_map(|()| Call::DivergenceMark),
        Just(()).prop_map(|()| Call::IntactIndex),
    ]
}

fn reply() -> impl Strategy<Value = Reply> {
    let rows = vec(vec(value(), 2), 0..3);
    let outcome =
        rows.prop_map(|rows| Outcome::Done(vec![QueryResult::Rows { columns: vec!["a".into(), "b".into()], rows }]));
    prop_oneof![
        vote().prop_map(Reply::Snapshot),
        any::<u64>().prop_map(|index| Reply::ReadIndex(Ok(index))),
        any::<(u64, u64)>().prop_map(|(node_id, applied_index)| Reply::Pong(Pong { node_id, applied_index })),
        (any::<u64>(), outcome).prop_map(|(index, outcome)| Reply::Submit(Ok(WriteResponse { index, outcome }))),
        Just(()).prop_map(|()| Reply::Submit(Err(SubmitError::NoQuorum))),
        any::<String>().prop_map(Reply::Failed),
        any::<bool>().prop_map(Reply::WouldVote),
        any::<i64>().prop_map(Reply::Clock),
        any::<u64>().prop_map(Reply::VersionFloor),
        any::<(u64, Option<u64>)>().prop_map(|(index, serves_at)| Reply::FailedWrite { index, serves_at }),
        Just(()).prop_map(|()| Reply::Waiting),
        any::<Option<u64>>().prop_map(Reply::IntactIndex),
    ]
}

/// Only for 0.2.0: it sends the fields of a report as two structs.
#[test]
fn a_report_has_the_bytes_of_the_previous_release() {
    // The variant; one unreachable voter, a round trip, fitness, term and leader; lag, delay, index and connections.
    let bytes = [20, 1, 3, 1, 0, 7, 1, 5, 1, 2, 1, 1, 9, 4, 0, 8, 2];
    let Ok(Reply::Speed(report)) = postcard::from_bytes(&bytes) else { panic!("another reply") };
    let expected = Report {
        unreachable: [3].into(),
        quorum_round_trip: Some(Duration::from_nanos(7)),
        is_fit: true,
        term: 5,
        leader: Some(2),
        lag: Some(crate::raft::Lag::CatchingUp(9)),
        delay: Duration::from_secs(4),
        applied_index: 8,
        connected: 2,
    };
    assert_eq!(report, expected);
}

/// The only frame in these bytes.
fn only_frame(bytes: &[u8]) -> Frame {
    let mut buffer = BytesMut::from(bytes);
    let frame = frames().decode(&mut buffer).unwrap().expect("a whole frame");
    assert!(buffer.is_empty(), "one frame");
    Frame::parse(frame.freeze()).unwrap()
}

/// Reads all frames of a stream, each as every kind of message.
fn read_all(bytes: &[u8]) {
    let (mut codec, mut buffer) = (frames(), BytesMut::from(bytes));
    // A frame that is too long ends the connection.
    while let Ok(Some(frame)) = codec.decode(&mut buffer) {
        let Ok(frame) = Frame::parse(frame.freeze()) else { continue };
        let Frame { kind, number, body } = &frame;
        let _ = frame.decode::<Hello>();
        let _ = frame.decode::<Welcome>();
        let _ = frame.decode::<SnapshotStart>();
        let _ = frame.decode::<Reply>();
        for kind in [*kind].into_iter().chain(kind::HELLO..=kind::WRITE) {
            let _ = Frame { kind, number: *number, body: body.clone() }.call();
        }
    }
}

proptest! {
    #![proptest_config(cases(512))]

    #[test]
    fn a_call_is_read_as_it_was_written(call in call(), number in any::<u64>()) {
        let mut buffer = Vec::new();
        put_call(&mut buffer, number, &call).unwrap();
        let frame = only_frame(&buffer);
        prop_assert_eq!(frame.number, number);
        prop_assert_eq!(format!("{:?}", frame.call().unwrap()), format!("{call:?}"));
    }

    #[test]
    fn a_reply_is_read_as_it_was_written(reply in reply(), number in any::<u64>()) {
        let mut buffer = Vec::new();
        put_frame(&mut buffer, kind::REPLY, number, &reply).unwrap();
        prop_assert_eq!(format!("{:?}", only_frame(&buffer).decode::<Reply>().unwrap()), format!("{reply:?}"));
    }

    #[test]
    fn any_bytes_are_messages_or_errors(bytes in vec(any::<u8>(), 0..300)) {
        read_all(&bytes);
        let mut framed = Vec::new();
        put_raw_frame(&mut framed, kind::APPEND, 1, &bytes);
        read_all(&framed);
    }

    #[test]
    fn a_message_that_is_almost_right_is_read_or_rejected(
        bytes in almost((call(), any::<u64>()).prop_map(|(call, number)| {
            let mut buffer = Vec::new();
            put_call(&mut buffer, number, &call).unwrap();
            buffer
        })),
    ) {
        read_all(&bytes);
        // Inside a frame whose length is right.
        let mut framed = Vec::new();
        put_raw_frame(&mut framed, kind::APPEND, 1, bytes.get(13..).unwrap_or_default());
        read_all(&framed);
    }

    #[test]
    fn a_reply_that_is_almost_right_is_read_or_rejected(
        bytes in almost(reply().prop_map(|reply| {
            let mut buffer = Vec::new();
            put_frame(&mut buffer, kind::REPLY, 1, &reply).unwrap();
            buffer
        })),
    ) {
        read_all(&bytes);
    }
}

/// No memory is allocated for entries that have not arrived.
#[test]
fn a_wrong_count_of_entries_allocates_no_memory() {
    let head = AppendHead { vote: Vote::new(1, 1), prev_log_id: None, leader_commit: None, entries: u32::MAX };
    let bytes = postcard::to_vec(&head).unwrap();
    assert_matches!(decode_append(bytes.into()), Err(MessageError::Short(0)));
    // A request whose text would have almost 2^63 bytes.
    let mut submission = vec![1, 1, 0, 0, 0, 0, 0, 1];
    submission.extend([0xff; 8]);
    submission.push(0x7f);
    let frame = Frame { kind: kind::WRITE, number: 1, body: submission.into() };
    assert_matches!(frame.call(), Err(MessageError::Malformed(_)));
}

#[test]
fn a_frame_over_the_bound_ends_the_connection() {
    let length = u32::try_from(FRAME_BYTES_MAX + 1).unwrap().to_le_bytes();
    assert!(frames().decode(&mut BytesMut::from(&length[..])).is_err());
}

fn encoded(message: impl Serialize) -> Vec<u8> {
    postcard::to_vec(&message).unwrap()
}

/// postcard encodes the position of a variant, so removing an unused one would renumber those after it.
#[test]
fn messages_keep_their_released_discriminants() {
    let group = || TransactionGroup { lease: 7, requests: Vec::new(), is_isolated: false, resent: false };
    let calls = [
        LockCall::Renew { lease: 7 },
        LockCall::Commit(group()),
        LockCall::Release { lease: 7 },
        LockCall::Claim { origin: 1, waiting: Vec::new(), queue: Duration::ZERO },
        LockCall::Amend { origin: 1, waiting: Vec::new() },
        LockCall::Charge(Vec::new()),
        LockCall::Flush(group()),
    ];
    assert_eq!(calls.map(|call| encoded(call)[0]), [1, 2, 3, 4, 5, 6, 7]);
    let claimed = LockReply::Claimed(LockGrant { lease: 7, index: 1 }, Shares::default());
    let replies =
        [LockReply::Committed(Outcomes::default()), LockReply::Done, claimed, LockReply::Renewed { waited: None }];
    assert_eq!(replies.map(|reply| encoded(reply)[0]), [1, 2, 3, 4]);
    let replies = [
        Reply::Stored,
        Reply::Lock(Ok(LockReply::Done)),
        Reply::Cancelled(true),
        Reply::Progress(Vec::new()),
        Reply::Done,
    ];
    assert_eq!(replies.map(|reply| encoded(reply)[0]), [13, 15, 17, 21, 22]);

    let (id, body) = (RequestId { origin: 1, sequence: 1 }, Body::Mark);
    let request = Request {
        id,
        completed_below: 1,
        time_ms: 0,
        seed: 0,
        only_in_term: None,
        scope: Scope::User,
        write: body.into(),
    };
    let expected = [encoded(&request), vec![0, 1]].concat();
    assert_eq!(encoded(Submission { resent: true, ..Submission::new(request) }), expected);
}

/// These messages contain openraft's types, so an update of openraft could change them.
#[test]
fn raft_messages_keep_their_released_encoding() {
    let (vote, last) = (Vote::new_committed(3, 2), Some(LogId::new(LeaderId { term: 1, node_id: 2 }, 7)));
    let mut request = Vec::new();
    put_call(&mut request, 1, &Call::Vote(VoteRequest::new(vote, last))).unwrap();
    assert_eq!(only_frame(&request).body[..], [3, 2, 1, 1, 1, 2, 7]);
    assert_eq!(encoded(Reply::Vote(VoteResponse::new(vote, last, false))), [1, 3, 2, 1, 0, 1, 1, 2, 7]);
    assert_eq!(encoded(Reply::Append(AppendResponse::Success)), [0, 0]);
    assert_eq!(encoded(Reply::Append(AppendResponse::PartialSuccess(last))), [0, 1, 1, 1, 2, 7]);
    assert_eq!(encoded(Reply::Append(AppendResponse::Conflict)), [0, 2]);
    assert_eq!(encoded(Reply::Append(AppendResponse::HigherVote(vote))), [0, 3, 3, 2, 1]);

    let nodes = std::collections::BTreeMap::from([(2, Peer { name: "n".to_owned(), address: "a".to_owned() })]);
    let last_membership = StoredMembership::new(None, Membership::new(vec![[2].into()], nodes).unwrap());
    let start = SnapshotStart { vote, meta: SnapshotMeta { last_log_id: last, last_membership }, size: 9, checksum: 8 };
    let (membership, unused_id) = ([0, 1, 1, 2, 1, 2, 1, b'n', 1, b'a'], [0]);
    assert_eq!(encoded(start), [&[3, 2, 1, 1, 1, 2, 7][..], &membership, &unused_id, &[9, 8]].concat());
}

#[test]
fn a_short_entry_does_not_keep_the_read_buffer() {
    let payload = EntryPayload::Normal(Command(vec![7; 100].into()));
    let entries = vec![Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, 1), payload }];
    let sent = AppendEntriesRequest { vote: Vote::new(1, 1), prev_log_id: None, leader_commit: None, entries };
    let mut buffer = Vec::new();
    encode_append(&mut buffer, &sent).unwrap();
    let buffer = Bytes::from(buffer);
    let received = decode_append(buffer.clone()).unwrap();
    assert!(buffer.is_unique());
    assert_eq!(received.entries, sent.entries);
}
