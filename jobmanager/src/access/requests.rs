//! Extracts the owner and the target of each request, and checks them against the authenticated caller.
//!
//! Invariant: a caller without a role in a namespace gets the same response for its resources as for nonexistent ones.

use tokio::sync::watch;
use weir_access::calls::{Also, Call};
use weir_access::{CallContext, Caller, Subject, tokens};
use weir_coordination::metadata::{DeletedRecord, SnapshotEntry, State};
use weir_proto::pb::access::v1 as access;
use weir_proto::pb::client::v1 as pb;
use weir_types::access::{Rights, Role, Secret};
use weir_types::ids::{JobId, RequestId, check_length};
use weir_types::quota::{QuotaLevel, check_namespace, check_owner, or_default};
use weir_types::{Code, Result};

use super::idempotency::Fingerprint;

/// The maximum length of a directory in a request. The catalogue stores it even if the snapshot fails.
const PATH_BYTES_MAX: usize = 4096;

/// A client request that is subject to authorisation.
pub(crate) trait Request: Send + 'static {
    /// Returns the fields that the authorizer checks and may rewrite.
    fn parts(&mut self) -> Parts<'_>;

    /// Returns the fingerprint of a request whose reply the log records under its idempotency key.
    fn fingerprint(&self) -> Option<Fingerprint> {
        None
    }
}

/// The fields of a request that authorisation uses. See [`Request::parts`].
pub(crate) struct Parts<'a> {
    about: About<'a>,
    request_id: Option<&'a mut String>,
    /// The owner of the resource to create, or the user to record as the requester.
    owner: Option<&'a mut String>,
    /// The directory that the request refers to, if any.
    directory: Option<&'a mut String>,
    /// A description of the admin-only feature that the request uses, if any.
    for_admins: Option<&'static str>,
}

enum About<'a> {
    /// A cluster-wide resource, with its description for the audit log.
    Cluster(String),
    /// A job, and the namespace in which its name is resolved.
    Job(&'a mut String, &'a mut Option<String>),
    /// A snapshot, and the namespace in which its name is resolved. With `is_own`, the caller must own it.
    Snapshot { text: &'a mut String, namespace: &'a mut Option<String>, is_own: bool },
    /// A resource to create in a namespace, optionally restored from a snapshot.
    New { what: String, namespace: &'a mut String, from: Option<&'a mut String> },
    /// A list request. The handler filters out the entries that the caller cannot see.
    List { namespace: Option<&'a str>, owner: Option<&'a str>, level: Option<&'a str> },
}

impl<'a> Parts<'a> {
    fn about(about: About<'a>) -> Self {
        Self { about, request_id: None, owner: None, directory: None, for_admins: None }
    }

    fn id(self, request_id: &'a mut String) -> Self {
        Self { request_id: Some(request_id), ..self }
    }

    fn owner(self, owner: &'a mut String) -> Self {
        Self { owner: Some(owner), ..self }
    }

    fn directory(self, directory: Option<&'a mut String>) -> Self {
        Self { directory: directory.filter(|directory| !directory.is_empty()), ..self }
    }

    fn for_admins(self, is_asked: bool, what: &'static str) -> Self {
        Self { for_admins: is_asked.then_some(what), ..self }
    }

    /// Rejects invalid owner and namespace names, and directories that are too long.
    pub(super) fn check_names(&self) -> Result<()> {
        if let Some(directory) = &self.directory {
            check_length("directory", directory, PATH_BYTES_MAX)?;
        }
        let (owner, namespace) = match &self.about {
            About::Cluster(_) => (None, None),
            About::Job(_, namespace) | About::Snapshot { namespace, .. } => (None, namespace.as_deref()),
            About::New { namespace, .. } => (None, Some(namespace.as_str())),
            About::List { namespace, owner, .. } => (*owner, *namespace),
        };
        let owner = owner.or(self.owner.as_ref().map(|owner| owner.as_str()));
        owner.filter(|owner| !owner.is_empty()).map_or(Ok(()), check_owner)?;
        namespace.filter(|namespace| !namespace.is_empty()).map_or(Ok(()), check_namespace)
    }

    /// Returns the directory under which the request takes a savepoint, if it names one.
    pub(super) fn savepoint_directory(&self) -> Option<String> {
        if matches!(self.about, About::Job(..)) { self.directory.as_deref().cloned() } else { None }
    }

    pub(super) fn idempotency_key(&mut self) -> Option<&mut String> {
        self.request_id.as_deref_mut().filter(|id| !id.is_empty())
    }

    /// Returns whether the request might refer to a file system path.
    pub(super) fn names_path(&self) -> bool {
        self.directory.is_some() || matches!(self.about, About::New { from: Some(_), .. })
    }

    /// Binds the request to the caller: checks admin-only features and the owner, fills in the default owner and
    /// namespace, and scopes the request id to the user.
    pub(super) fn own(&mut self, caller: &Caller, subject: &mut Subject) -> Result<()> {
        subject.target = match &self.about {
            About::Cluster(what) | About::New { what, .. } => what.clone(),
            About::Job(text, _) => format!("job {text}"),
            About::Snapshot { text, .. } => format!("snapshot {text}"),
            About::List { level, .. } => level.unwrap_or_default().to_owned(),
        };
        self.for_admins.map_or(Ok(()), |what| caller.check_admin(what))?;
        if let (Some(owner), Some(user)) = (&mut self.owner, caller.owner()) {
            if owner.is_empty() {
                user.clone_into(owner);
            } else if *owner != user {
                let hint = "Omit --owner, and remove `owner` from the configuration file.";
                caller.check_admin(&format!("acting as {owner}")).map_err(|error| error.with_hint(hint))?;
            }
        }
        if caller.rights.is_admin() {
            return Ok(());
        }
        if let Some(id) = self.request_id.as_mut().filter(|id| !id.is_empty()) {
            // Scope the request id to the user. Otherwise, anyone who knew another user's request id could get their
            // response.
            let own = Secret::new(format!("{} {}", caller.user, RequestId::new(id.as_str())?));
            **id = String::from(tokens::hash(&own))[..32].to_owned();
        }
        if let (About::New { namespace, .. }, Some(only)) = (&mut self.about, caller.rights.only_namespace())
            && namespace.is_empty()
        {
            only.clone_into(namespace);
        }
        Ok(())
    }

    /// Checks the caller's role in the target's namespace. Returns the request's directory, if any, which must still be
    /// checked against that namespace's roots.
    pub(super) fn authorize(
        self,
        call_context: &CallContext,
        state: &State,
        subject: &mut Subject,
    ) -> Result<Option<&'a mut String>> {
        let request = self.request_id.and_then(|id| RequestId::new(id.as_str()).ok());
        let answered = request.and_then(|request| state.requests.get(&request)).map(|answered| &answered.reply);
        let mut access_check = AccessCheck { caller: &call_context.caller, call: call_context.call, state, subject };
        match self.about {
            About::Cluster(_) => {}
            About::Job(text, namespace) => access_check.job(text, namespace)?,
            About::Snapshot { text, namespace, is_own } => {
                // On a retry, use the recorded id, because the first attempt may have deleted or renamed the snapshot.
                let first = answered.and_then(|reply| reply.as_ref().ok()?.snapshot.as_ref());
                let meant = first.map_or_else(|| text.clone(), ToString::to_string);
                if let Some((id, lies_in)) = access_check.snapshot(&meant, namespace.as_deref(), is_own)? {
                    (*text, *namespace) = (id, Some(lies_in));
                }
            }
            About::New { namespace, from, .. } => {
                access_check.check(&or_default(namespace.clone()))?;
                match from {
                    // On a retry, the leader returns its recorded response, even if the snapshot no longer exists. If
                    // it has discarded that response, the empty string matches no snapshot.
                    Some(from) if answered.is_some() && call_context.call.is_audited => from.clear(),
                    Some(from) => return access_check.restore(from, namespace),
                    None => {}
                }
            }
            About::List { namespace, level, .. } => {
                namespace
                    .filter(|namespace| !namespace.is_empty())
                    .map_or(Ok(()), |namespace| access_check.check(namespace))?;
                level.map_or(Ok(()), |level| access_check.level(level))?;
            }
        }
        Ok(self.directory)
    }
}

/// Resolves names among the resources that a caller can see, and checks the caller's role.
struct AccessCheck<'a> {
    caller: &'a Caller,
    call: &'a Call,
    state: &'a State,
    subject: &'a mut Subject,
}

impl AccessCheck<'_> {
    fn check(&mut self, namespace: &str) -> Result<()> {
        namespace.clone_into(&mut self.subject.namespace);
        if self.call.also == Also::TableReaders && self.caller.rights.reads_tables(namespace) {
            return Ok(());
        }
        self.caller.check_role(self.call.role(), namespace)
    }

    fn job(&mut self, text: &mut String, namespace: &mut Option<String>) -> Result<()> {
        let job = self.state.find_job_as(&self.caller.rights, text, namespace.as_deref())?;
        self.subject.target = format!("job {} ({})", job.id, job.name);
        self.check(&job.namespace)?;
        if self.call.name == "CancelJob" && job.defines_tables() {
            let what = format!("{}, whose cancellation drops its materialized tables,", self.subject.target);
            let checked = check_drops_tables(self.caller, &what, &job.namespace, &job.owner);
            checked
                .map_err(|error| error.with_hint("`weir suspend` ends the job and keeps its materialized tables."))?;
        }
        (*text, *namespace) = (job.id.to_string(), Some(job.namespace.clone()));
        Ok(())
    }

    /// Returns the id and namespace of a snapshot. Also resolves deleted snapshots, so that the leader can report when
    /// and by whom they were deleted.
    fn snapshot(&mut self, text: &str, namespace: Option<&str>, is_own: bool) -> Result<Option<(String, String)>> {
        let rights = &self.caller.rights;
        let (id, lies_in, owner) = match self.state.find_snapshot_as(rights, text, namespace) {
            Ok(entry) => (&entry.id, &entry.namespace, &entry.owner),
            Err(_) if rights.is_admin() => return Ok(None),
            Err(error) => {
                let is_meant =
                    |record: &&DeletedRecord| rights.sees(&record.namespace) && record.is_called(text, namespace);
                let deleted = self.state.retention.deleted.iter().rev().find(is_meant);
                let record = deleted.filter(|_| error.code == Code::NotFound).ok_or(error)?;
                (&record.snapshot, &record.namespace, &record.owner)
            }
        };
        self.subject.target = format!("snapshot {id}");
        self.check(lies_in)?;
        if is_own {
            self.caller.check_own(&self.subject.target, Some(owner))?;
        }
        if let Some(entry) = self.state.snapshots.get(id).filter(|_| self.call.name == "DeleteSnapshot") {
            check_deletes_stored_tables(self.caller, self.state, entry)?;
        }
        Ok(Some((id.to_string(), lies_in.clone())))
    }

    /// Resolves the snapshot from which a job is restored. Returns `from` if it is a directory instead of a catalogue
    /// entry.
    fn restore<'a>(&self, from: &'a mut String, namespace: &str) -> Result<Option<&'a mut String>> {
        let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
        match self.state.find_snapshot_as(&self.caller.rights, from, namespace) {
            Ok(entry) => {
                self.caller.check_role(self.call.role(), &entry.namespace)?;
                *from = entry.id.to_string();
                Ok(None)
            }
            Err(_) if from.starts_with('/') || from.contains("://") => Ok(Some(from)),
            Err(error) => Err(error.with_hint("Give a snapshot's id, or the absolute path of its directory.")),
        }
    }

    fn level(&self, text: &str) -> Result<()> {
        // The level that the string resolves to can differ from its literal parse, so check both.
        let seen = |level: QuotaLevel| sees_level(self.caller, &level);
        if seen(text.parse()?) && self.state.find_level(text).is_ok_and(seen) {
            return Ok(());
        }
        Err(self.caller.denied(format!("{text} is not in a namespace in which {} has a role", self.caller.user)))
    }
}

/// Checks the right to delete materialized tables, which is the same for every command that has this effect.
pub(crate) fn check_drops_tables(caller: &Caller, what: &str, namespace: &str, owner: &str) -> Result<()> {
    caller.check_role(Role::Developer, namespace)?;
    caller.check_own(what, Some(owner))
}

/// Checks the right to delete a snapshot from which materialized tables are read. Another user may have taken that snapshot.
pub(super) fn check_deletes_stored_tables(caller: &Caller, state: &State, entry: &SnapshotEntry) -> Result<()> {
    let Some(job) = state.tables_stored_in(entry) else { return Ok(()) };
    let what = format!("job {} ({}), whose materialized tables are in snapshot {},", job.id, job.name, entry.id);
    check_drops_tables(caller, &what, &job.namespace, &job.owner)
}

/// Returns whether the caller may see the quota or policy of `level`.
pub(crate) fn sees_level(caller: &Caller, level: &QuotaLevel) -> bool {
    match level {
        QuotaLevel::Owner(owner) if caller.is_owner(owner) => true,
        level => level.namespace().map_or(caller.rights.is_admin(), |namespace| caller.rights.sees(namespace)),
    }
}

/// Implements [`Request`]. `once as` gives the kind for the fingerprint, and the fields that may differ in a retry.
macro_rules! requests {
    ($($message:ty: |$request:pat_param| $parts:expr $(, once as $kind:literal ignoring [$($ignored:ident),*])?;)+) => {$(
        impl Request for $message {
            fn parts(&mut self) -> Parts<'_> {
                let $request = self;
                $parts
            }

            $(fn fingerprint(&self) -> Option<Fingerprint> {
                let mut request = self.clone();
                request.request_id.clear();
                $(request.$ignored = Default::default();)*
                Some(Fingerprint::of($kind, &request))
            })?
        }
    )+};
}

requests! {
    pb::SubmitRequest: |r| new(format!("script {}", r.name.as_deref().unwrap_or("without a name")), &mut r.namespace, r.restore_from.as_mut())
        .id(&mut r.request_id).owner(&mut r.owner).for_admins(!r.client.is_empty(), "sending rows to another call"),
        once as "submit" ignoring [owner];
    pb::ExecuteRequest: |r| new("statement".to_owned(), &mut r.namespace, None).id(&mut r.request_id).owner(&mut r.owner),
        once as "execute" ignoring [owner, session];
    pb::ForecastQuotasRequest: |r| new("plan".to_owned(), &mut r.namespace, None).owner(&mut r.owner);
    pb::ListWritersRequest: |r| new("jobs".to_owned(), &mut r.namespace, None);
    pb::OpenTablesRequest: |r| new("materialized tables".to_owned(), &mut r.namespace, None);
    pb::WriteTableRequest: |r| new(format!("table {:.200}", r.table), &mut r.namespace, None);
    pb::UploadArtifactRequest: |r| new(format!("artifact {:.64}", r.hash), &mut r.namespace, None).owner(&mut r.owner);
    pb::ImportSnapshotRequest: |r| new(format!("directory {}", r.directory), &mut r.namespace, None)
        .id(&mut r.request_id).owner(&mut r.owner).directory(Some(&mut r.directory)),
        once as "import" ignoring [owner, timeout_ms, name, note, labels];
    pb::JobRequest: |r| job(&mut r.job, &mut r.namespace).id(&mut r.request_id);
    pb::CutOverRequest: |r| job(&mut r.job, &mut r.namespace);
    pb::RescaleJobRequest: |r| job(&mut r.job, &mut r.namespace).id(&mut r.request_id),
        once as "rescale" ignoring [];
    pb::UpdateJobRequest: |r| job(&mut r.job, &mut r.namespace).id(&mut r.request_id).owner(&mut r.owner),
        once as "update" ignoring [owner, plan_only, skips_quotas];
    pb::StopJobRequest: |r| job(&mut r.job, &mut r.namespace)
        .id(&mut r.request_id).owner(&mut r.owner).directory(r.directory.as_mut()),
        once as "stop" ignoring [owner, timeout_ms];
    pb::TriggerSnapshotRequest: |r| job(&mut r.job, &mut r.namespace)
        .id(&mut r.request_id).owner(&mut r.owner).directory(r.directory.as_mut())
        .for_admins(r.evict_oldest, "evicting savepoints, which may belong to other users,"),
        once as "snapshot" ignoring [owner, timeout_ms, name, note, labels];
    pb::SnapshotRequest: |r| snapshot(&mut r.snapshot, &mut r.namespace, false);
    pb::AnnotateSnapshotRequest: |r| snapshot(&mut r.snapshot, &mut r.namespace, true).id(&mut r.request_id),
        once as "annotate" ignoring [];
    pb::DeleteSnapshotRequest: |r| snapshot(&mut r.snapshot, &mut r.namespace, true)
        .id(&mut r.request_id).owner(&mut r.owner).for_admins(r.force, "force"),
        once as "delete" ignoring [owner];
    pb::RequestRef: |r| cluster(String::new()).id(&mut r.request_id);
    pb::ListJobsRequest: |r| list(&r.namespace, &None, &None);
    pb::ResumeJobRequest: |r| job(&mut r.job, &mut r.namespace).id(&mut r.request_id).owner(&mut r.owner),
        once as "resume" ignoring [owner];
    pb::ListSnapshotsRequest: |r| list(&r.namespace, &r.owner, &None);
    pb::ListDeletedRequest: |r| list(&r.namespace, &None, &None);
    pb::ListReplicationSlotsRequest: |r| list(&r.namespace, &None, &None);
    pb::ListQuotasRequest: |r| list(&r.namespace, &None, &r.level);
    pb::ListPoliciesRequest: |r| list(&r.namespace, &None, &r.level);
    pb::SetQuotaRequest: |r| cluster(tried(format!("quota {}", r.level), r.dry_run)).id(&mut r.request_id),
        once as "quota" ignoring [dry_run];
    pb::SetPolicyRequest: |r| cluster(tried(format!("policy {}", r.level), r.dry_run)).owner(&mut r.owner).id(&mut r.request_id),
        once as "policy" ignoring [owner, dry_run];
    pb::RemovePolicyRequest: |r| cluster(format!("policy {}", r.level)).owner(&mut r.owner).id(&mut r.request_id),
        once as "remove policy" ignoring [owner];
    pb::CollectGarbageRequest: |r| cluster(tried("garbage".to_owned(), r.dry_run));
    pb::ImportJobsRequest: |r| cluster(tried("jobs of another cluster".to_owned(), r.dry_run));
    pb::AddMemberRequest: |r| cluster(format!("member {} at {}", r.id, r.address));
    pb::RemoveMemberRequest: |r| cluster(format!("member {}", r.id));
    access::CreateTokenRequest: |r| cluster(format!("token for {} as {}", r.user, r.roles.join(", ")));
    access::RotateJobKeyRequest: |r| cluster("job key".to_owned()).id(&mut r.request_id),
        once as "rotate" ignoring [];
    // Truncate the id, because a user may pass the token itself by mistake.
    access::RevokeTokenRequest: |r| cluster(format!("token {:.12}", r.id));
}

fn cluster(what: String) -> Parts<'static> {
    Parts::about(About::Cluster(what))
}

fn job<'a>(text: &'a mut String, namespace: &'a mut Option<String>) -> Parts<'a> {
    Parts::about(About::Job(text, namespace))
}

fn snapshot<'a>(text: &'a mut String, namespace: &'a mut Option<String>, is_own: bool) -> Parts<'a> {
    Parts::about(About::Snapshot { text, namespace, is_own })
}

fn new<'a>(what: String, namespace: &'a mut String, from: Option<&'a mut String>) -> Parts<'a> {
    Parts::about(About::New { what, namespace, from })
}

fn list<'a>(namespace: &'a Option<String>, owner: &'a Option<String>, level: &'a Option<String>) -> Parts<'a> {
    Parts::about(About::List { namespace: namespace.as_deref(), owner: owner.as_deref(), level: level.as_deref() })
}

fn tried(what: String, is_dry_run: bool) -> String {
    if is_dry_run { what + " (dry run)" } else { what }
}

/// A reply that can be summarised for the audit log and redacted for its caller.
pub(crate) trait Made: Send + 'static {
    /// Describes the resource that the call created or changed.
    fn made(&self) -> String {
        String::new()
    }

    /// Removes the parts that a caller with these rights may not see.
    fn redact(&mut self, _rights: &Rights, _state: &State) {}
}

impl Made for pb::SubmitReply {
    fn made(&self) -> String {
        format!("job {} ({})", self.job_id, self.name)
    }
}

impl Made for pb::Snapshot {
    fn made(&self) -> String {
        format!("snapshot {}", self.id)
    }
}

impl Made for pb::RescaleJobReply {
    fn made(&self) -> String {
        format!("parallelism {}", self.to)
    }
}

impl Made for access::TokenReply {
    fn made(&self) -> String {
        self.token.as_ref().map(|token| format!("token {} of {}", token.id, token.user)).unwrap_or_default()
    }
}

macro_rules! nothing_made {
    ($($reply:ident),+) => {$(impl Made for pb::$reply {})+};
}

nothing_made!(CollectGarbageReply, DeleteSnapshotReply, ListDeletedReply, ListMembersReply, ListReplicationSlotsReply);
nothing_made!(ListPoliciesReply, ListSnapshotsReply, PlanRestoreReply, Policy, SetQuotaReply);
nothing_made!(SnapshotExplanation, SnapshotProgress, UploadArtifactReply, VerifySnapshotReply);
nothing_made!(Cutover, ImportJobsReply, ListJobVersionsReply, ListWritersReply);
impl Made for access::RotateJobKeyReply {}
impl Made for () {}
impl Made for (JobId, watch::Receiver<u64>) {}
