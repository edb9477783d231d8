//! Tests that arbitrary command sequences have the same effect on every replica, and round-trip through their encoding.

use weir_coordination::metadata::{ChangeIndexes, IndexChange};
use weir_types::index::{IndexColumn, TableIndex};

use weir_types::quota::QuotaDimension;

use weir_coordination::metadata::{ArtifactChange, ArtifactKey, ImportedJob, JobImport};

use super::*;

fn kind() -> impl Strategy<Value = SnapshotKind> {
    prop_oneof![Just(Checkpoint), Just(Savepoint)]
}

fn level() -> impl Strategy<Value = QuotaLevel> {
    prop::sample::select(["cluster", "namespace:default", "owner:ada", "job:clicks", "job:web/top pages"].to_vec())
        .prop_map(|level| level.parse().unwrap())
}

fn limits() -> impl Strategy<Value = Option<QuotaLimits>> {
    let values = prop::collection::vec(prop::option::weighted(0.3, 0u64..40), QuotaDimension::ALL.len());
    prop::option::of(values.prop_map(|values| {
        let mut limits = QuotaLimits::default();
        for (dimension, value) in QuotaDimension::ALL.into_iter().zip(values) {
            *limits.get_mut(dimension) = value;
        }
        limits
    }))
}

fn change_of_annotations() -> impl Strategy<Value = AnnotationChange> {
    let labels = prop::collection::btree_map("[a-c]", "[x-z]", 0..2);
    let removed = prop::collection::btree_set("[d-f]", 0..2);
    let parts =
        (prop::option::of("[a-z]{0,3}"), prop::option::of("[a-z ]{0,9}"), labels, removed, any::<Option<bool>>());
    parts.prop_map(|(name, note, set_labels, remove_labels, pinned)| AnnotationChange {
        name,
        note,
        set_labels,
        remove_labels,
        pinned,
    })
}

fn policy() -> impl Strategy<Value = RetentionPolicy> {
    let labels = prop::collection::btree_map("[a-c]", "[x-z]", 0..2);
    let schedule =
        prop::sample::select(vec![None, Some(Schedule::EveryMs(5_000)), Some(Schedule::Cron("0 3 * * *".to_owned()))]);
    (prop::option::of(0u32..3), prop::option::of(0u64..9), labels, schedule).prop_map(
        |(keep_last, keep_for_ms, keep_labels, schedule)| RetentionPolicy {
            keep_last,
            keep_for_ms,
            keep_labels,
            schedule,
        },
    )
}

fn access() -> impl Strategy<Value = Command> {
    let hash = || "[a-c]".prop_map(|digit| TokenHash::try_from(digit.repeat(64)).unwrap());
    let token = (hash(), prop::option::of(0u64..9)).prop_map(|(hash, expires_at)| {
        let token = Token {
            user: "ada".into(),
            rights: vec!["viewer:*".to_owned(), "developer:shop".to_owned()].try_into().unwrap(),
            note: "for the nightly job".into(),
            created_at: Millis(3),
            created_by: "admin".into(),
            expires_at: expires_at.map(Millis),
            revoked_at: None,
        };
        AccessChange::CreateToken(hash, token)
    });
    let record = (0u64..3, "a?", prop::sample::select(Outcome::ALL.to_vec())).prop_map(|(id, user, outcome)| {
        let [login, from, action, namespace, target, detail] = ["l", "f", "a", "n", "t", "d"].map(str::to_owned);
        let at = Millis(id + 7);
        AccessChange::Record(AuditRecord {
            id,
            at,
            user,
            login,
            from,
            action,
            namespace,
            target,
            outcome,
            detail,
            count: 2,
        })
    });
    let key = "[a-c]".prop_map(|key| AccessChange::UseJobKey(Secret::new(key)));
    let rotation =
        "[d-f]".prop_map(|key| AccessChange::RotateJobKey { request: key.parse().ok(), key: Secret::new(key) });
    prop_oneof![token, hash().prop_map(AccessChange::RevokeToken), key, rotation, record]
        .prop_map(|change| Command::Access(Box::new(change)))
}

fn artifact() -> impl Strategy<Value = Command> {
    let change = prop_oneof![
        (0u64..3).prop_map(|bytes| ArtifactChange::Upload { owner: "ada".into(), bytes }),
        (0u64..3).prop_map(|at| ArtifactChange::Mark { uploaded_at: Millis(at) }),
        Just(ArtifactChange::Remove),
    ];
    ("[a-b]", change)
        .prop_map(|(hash, change)| Command::Artifact(ArtifactKey { namespace: "shop".into(), hash }, change))
}

fn change_indexes() -> impl Strategy<Value = Command> {
    let column = ("[a-c]", any::<[bool; 2]>()).prop_map(|(name, [is_descending, nulls_first])| IndexColumn {
        name,
        is_descending,
        nulls_first,
    });
    let created = ("[a-c]?", prop::collection::vec(column, 1..3))
        .prop_map(|(name, columns)| IndexChange::Create(TableIndex { name, table: "t".into(), columns }));
    let dropped = prop::collection::vec("[a-c]", 1..3).prop_map(IndexChange::Drop);
    (prop_oneof![created, dropped], any::<bool>()).prop_map(|(change, is_conditional)| {
        Command::ChangeIndexes(Box::new(ChangeIndexes {
            request: None,
            namespace: "default".into(),
            change,
            is_conditional,
        }))
    })
}

fn declare() -> impl Strategy<Value = Command> {
    let change = (prop::sample::select(ObjectKind::ALL.to_vec()), "[a-c]", "[x-z]", 0u32..3);
    let change = change.prop_map(|(kind, name, text, how)| {
        let declared =
            Declaration { kind, name: name.clone(), text, database: "d".to_owned(), inputs: Default::default() };
        match how {
            0 => DeclarationChange::Create(declared),
            1 => DeclarationChange::Replace(declared),
            _ => DeclarationChange::Drop { kind, name },
        }
    });
    (prop::collection::vec(change, 1..3), prop::option::of("r[0-3]")).prop_map(|(changes, request)| {
        let request = request.map(|id| RequestId::new(id).unwrap());
        Command::Declare(Box::new(Declare { request, namespace: "default".into(), owner: "ada".into(), changes }))
    })
}

fn command() -> impl Strategy<Value = Command> {
    let changes = prop::sample::select(vec![
        JobChange::Run,
        JobChange::Restart,
        JobChange::Stop,
        JobChange::Cancel,
        JobChange::Finish,
        JobChange::EndStopped,
        JobChange::EndCancelled,
        JobChange::Fail,
        JobChange::Suspend,
    ]);
    let trigger = prop::sample::select(vec![
        Trigger::Periodic,
        Trigger::Scheduled,
        Trigger::Relocation,
        Trigger::User,
        Trigger::Stop(StopMode::Suspend),
        Trigger::Stop(StopMode::Drain),
    ]);
    prop_oneof![
        (1u32..3, prop::option::of("r[0-3]")).prop_map(|(job, request)| new_job(job, request.as_deref(), None)),
        (1u32..3, 1u32..4).prop_map(|(job, attempt)| start(job, attempt)),
        (1u32..3).prop_map(|number| match new_job(number + 1, None, None) {
            Command::CreateJob(new) => Command::ResumeJob { predecessor: job(number), job: new },
            other => other,
        }),
        (2u32..4, prop::option::of("[a-z]{4}")).prop_map(|(number, doubt)| match new_job(number, None, None) {
            Command::CreateJob(new) => {
                let import = JobImport { cluster: ClusterId::new("lost").unwrap(), doubt };
                Command::ImportJob(Box::new(ImportedJob::new(*new, import, true, Vec::new())))
            }
            other => other,
        }),
        (1u32..3, changes).prop_map(|(job, to)| change(job, to)),
        (kind(), 1u64..8, trigger, prop::option::of("r[0-3]")).prop_map(|(kind, number, trigger, request)| reserve(
            kind,
            number,
            trigger,
            request.as_deref()
        )),
        (kind(), 1u64..8).prop_map(|(kind, number)| complete(kind, number, "n")),
        (2u64..8, 1u64..7).prop_map(|(number, base)| complete_on(number, base.min(number - 1))),
        (kind(), 1u64..8).prop_map(|(kind, number)| abort(kind, number)),
        (kind(), 1u64..8).prop_map(|(kind, number)| delete(kind, number)),
        (kind(), 1u64..8).prop_map(|(kind, number)| Command::Deleted { snapshot: snapshot(kind, number) }),
        (prop::option::of(1u64..4), prop::option::of(1u64..3))
            .prop_map(|(savepoints, in_flight)| found(savepoints, in_flight)),
        (level(), limits()).prop_map(|(level, limits)| Command::SetQuota { request: None, level, limits }),
        (kind(), 1u64..8, 0u64..100).prop_map(|(kind, number, bytes)| Command::Grant {
            snapshot: snapshot(kind, number),
            nonce: Nonce(format!("n{number}")),
            bytes,
        }),
        (kind(), 1u64..8, change_of_annotations()).prop_map(|(kind, number, change)| {
            Command::Annotate { snapshot: snapshot(kind, number), request: None, change }
        }),
        (level(), prop::option::of(policy())).prop_map(|(level, policy)| Command::SetPolicy {
            level,
            request: None,
            policy,
            by: "ada".into()
        }),
        prop_oneof![declare(), change_indexes(), artifact()],
        access(),
        (kind(), 1u64..8, any::<bool>()).prop_map(|(kind, number, is_stalled)| Command::SetStalled {
            snapshot: snapshot(kind, number),
            is_stalled
        }),
        Just(Command::EnforcePolicies),
        (kind(), 8u64..12, "r[0-3]", any::<bool>()).prop_map(|(kind, number, request, arrives)| {
            match reserve(kind, number, Trigger::User, Some(&request)) {
                Command::Reserve(reserve) if arrives => Command::RecordArrival(reserve),
                _ => Command::RejectArrival { request: request.parse().unwrap(), failure: Error::unavailable("late") },
            }
        }),
        Just(Command::ClocksSetBack),
        Just(Command::UseRules { rules: 1 }),
        Just(Command::MoveRoot { from: "/d".to_owned(), to: "/e".to_owned() }),
        "r[0-3]".prop_map(|request| Command::Retry { request: RequestId::new(request).unwrap() }),
        (1u32..3, any::<bool>(), 1u32..9).prop_map(|(number, asked, parallelism)| Command::Rescale {
            request: asked.then(|| RequestId::new(format!("rescale-{parallelism}")).unwrap()),
            job: job(number),
            parallelism: Parallelism::new(parallelism).unwrap(),
        }),
        (1u32..3, 1u32..4, 0u32..3).prop_map(|(number, attempt, new)| Command::AddSplits {
            job: job(number),
            attempt: Attempt(attempt),
            splits: vec![SplitAssignment {
                uid: "src".into(),
                index: SubtaskIndex(0),
                position: SplitPosition { split: format!("p-{new}"), ..split() }.joining(),
            }],
        }),
        (kind(), 1u64..8, any::<bool>(), any::<bool>()).prop_map(|(kind, number, asked, whole)| Command::Verified {
            snapshot: snapshot(kind, number),
            by: if asked { Verifier::Request } else { Verifier::Restore },
            findings: u64::from(!whole),
            damage: (!whole).then(|| Error::new(Code::Corrupt, "a flipped bit").with_detail("at 7")),
        }),
        (kind(), 1u64..8).prop_map(|(kind, number)| Command::CutOff {
            snapshot: snapshot(kind, number),
            reason: "truncated".to_owned(),
        }),
        (kind(), 1u64..8).prop_map(|(kind, number)| Command::Swept { snapshot: snapshot(kind, number) }),
        (1u32..3, 0u64..8).prop_map(|(number, file)| Command::Released {
            job: job(number),
            names: vec![format!("{}+f", snapshot(Checkpoint, file))]
        }),
    ]
}

proptest! {
    #[test]
    fn commands_apply_deterministically_and_commands_and_state_round_trip(
        commands in prop::collection::vec(command(), 1..60),
        cut in 0usize..60,
    ) {
        let mut here = State::default();
        let mut there = State::default();
        for (index, command) in commands.into_iter().enumerate() {
            // The clock occasionally jumps backwards.
            let now = Millis((index as u64 * 7) % 40);
            let (then, decoded) = decode_command(&encode_command(now, &command)).unwrap();
            prop_assert_eq!((then, &decoded), (now, &command));
            if index == cut {
                there = decode_state(&encode_state(&there)).unwrap();
            }
            let before = here.clone();
            let reply = here.apply(now, command);
            prop_assert_eq!(&there.apply(now, decoded), &reply);
            prop_assert_eq!(&decode_reply(&encode_reply(&reply)), &reply);
            prop_assert_eq!(&here, &there);
            // Terminal job states never change, and a completed snapshot must be marked before it is removed.
            for job in before.jobs.values().filter(|job| job.state.is_terminal()) {
                prop_assert_eq!(here.jobs[&job.id].state, job.state);
            }
            for entry in before.snapshots.values().filter(|entry| entry.state == SnapshotState::Completed) {
                let now = here.snapshots.get(&entry.id).map(|entry| entry.state);
                prop_assert!(matches!(now, Some(SnapshotState::Completed | SnapshotState::Deleting)));
            }
        }
    }
}
