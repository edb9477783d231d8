//! Builds a subtask from its plan. The chained edges of the job graph become the operator tree, and all other edges
//! become exchanges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow_schema::SchemaRef;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::info;
use weir_state::store::check_roots;
use weir_state::{Horizon, LocalCopies, read_state};
use weir_types::changelog::Changelog;
use weir_types::debloat::DebloatTarget;
use weir_types::deployment::ChannelId;
use weir_types::graph::{Exchange, Operator, OperatorSpec, Output, SinkSpec, SourceSpec};
use weir_types::ids::{OperatorId, OperatorUid};
use weir_types::key_range::KeyRange;
use weir_types::snapshot::{IN_FLIGHT_UID, SplitPosition};
use weir_types::{Error, Result};

use super::activation::PendingActivations;
use super::channel_groups::channel_groups;
use super::clocks::OperatorClocks;
use super::deferred_watermark::DeferredWatermark;
use super::handover::PendingHandover;
use super::mini_batch::MiniBatcher;
use super::percentiles::summarizers_of_input;
use super::refreshes::accepts_refreshes;
use super::row_order::{is_reorderable, needs_last_row_order, needs_time_order};
use super::snapshot::Snapshots;
use super::{Input, Phase, Subtask, SubtaskContext, keyed};
use crate::ConnectorFactory;
use crate::batch_size::BatchSizer;
use crate::clock::Clock;
use crate::dead_letters::{ErrorHandler, Rejections};
use crate::delivery::{OutputNeeds, Retractions};
use crate::element::Watermark;
use crate::operators::aggregate::summary::Summarizer;
use crate::operators::calc::{Calc, FormerCalc};
use crate::operators::call;
use crate::operators::local_aggregate::LocalAggregate;
use crate::operators::lookup::{LookupContext, LookupJoin, remote};
use crate::operators::unnest::Unnest;
use crate::operators::user_function::UserFunctions;
use crate::operators::window::assigner::WindowAssigner;
use crate::output_position::OutputPosition;
use crate::read_schedule::ReadSchedule;
use crate::runtime::chain::{LatestWindowEnd, Link, Node, OperatorChain, Stage, named};
use crate::runtime::channel::ChannelSender;
use crate::runtime::exchange::{BatchLimits, Outputs};
use crate::runtime::handover;
use crate::runtime::in_flight::InputEdges;
use crate::runtime::input_gate::{GateEvent, InputGate};
use crate::runtime::key_sampler::KeySampler;
use crate::runtime::late::Borders;
use crate::runtime::memory::{MemoryBudget, SnapshotAccount};
use crate::runtime::migration::StateConverter;
use crate::runtime::overtaking::OvertakingGate;
use crate::runtime::plan::{Endpoint, SubtaskPlan};
use crate::runtime::source_reader::{FileTable, Files, Pairing, ReaderRules, SourceCalls, SourceReader, all_parts};
use crate::runtime::spill::{Make, Spilling, StoredState};
use crate::runtime::undo_log::{self, ObsoleteRows};
use crate::runtime::written_keys::WrittenKeys;
use crate::sink::{PeerSink, SinkContext};
use crate::source::SourceContext;
use crate::warnings::SourceWarnings;
use crate::write_lease::WriteLease;

pub(super) async fn build(context: SubtaskContext<'_>) -> Result<Subtask> {
    let SubtaskContext {
        plan,
        factory,
        inputs,
        outputs,
        control,
        events,
        io,
        files,
        grants,
        copies,
        metrics,
        memory,
        debloat,
        functions,
    } = context;
    let timeout = Duration::from_millis(plan.graph.options.buffer_timeout_ms);
    let limits = BatchLimits { timeout, ..BatchLimits::default() };
    let mut builder = Builder {
        plan: &plan,
        functions: UserFunctions::open(&plan.graph, &plan.chain.operators, functions.as_deref())?,
        factory,
        io: &io,
        copies: &copies,
        memory: &memory,
        debloat,
        lookup_warnings: &metrics.lookup_warnings,
        operator_warnings: BTreeMap::new(),
        written_keys: BTreeMap::new(),
        clocks: OperatorClocks::default(),
        newer_keys: handover::concurrent_corrections(&plan),
        senders: in_order("output", &plan.outputs, outputs)?,
        outputs: Outputs::new(limits).with_borders(Borders::of(&plan.graph)),
    };
    let is_concurrent = !builder.newer_keys.is_empty();
    let head = builder.head()?;
    let mut root = builder.node(head).await?;
    let input_edges = InputEdges::of(&plan)?;
    let input = match &head.spec {
        OperatorSpec::Source(spec) => Input::Source(Box::new(builder.reader(head, spec, limits, &mut root).await?)),
        _ => {
            let receivers = in_order("input", &plan.inputs, inputs)?;
            let edge = |channel: &ChannelId| plan.graph.edges.get(channel.edge as usize);
            let inputs = receivers.iter().map(|(channel, _)| edge(channel).map_or(0, |edge| edge.input)).collect();
            let receivers = receivers.into_iter().map(|(_, receiver)| receiver).collect();
            let edges = plan.inputs.iter().map(|endpoint| endpoint.channel.edge).collect();
            let gate = InputGate::new(receivers).of(plan.id.clone(), inputs).with_groups(&channel_groups(&plan));
            let aligned = gate.coalescing(edges, debloat);
            Input::Gate(Box::new(builder.gate(head, aligned, &input_edges).await?))
        }
    };
    let clocks = builder.clocks;
    let chain = OperatorChain::new(root, builder.outputs);
    let initial_rows = handover::initial_rows(&plan, &builder.operator_warnings, &builder.written_keys)?;
    let is_held = matches!(input, Input::Source(_)) && handover::must_hold_sources(&plan);
    let key_sampler = KeySampler::of(&plan, head.id);
    let is_keyed = matches!(input, Input::Gate(_)) && head.uid.is_some() && head.spec.table().is_none();
    let mini_batcher = is_keyed.then(|| MiniBatcher::of(&plan.graph, head, factory, debloat, &memory));
    let incremental = plan.graph.options.checkpoints_incremental;
    let snapshots =
        Snapshots::new(plan.id.clone(), files, grants, events, incremental).with_copies(copies).within(plan.roots);
    Ok(Subtask {
        id: plan.id,
        input,
        input_edges,
        key_sampler,
        chain,
        clocks,
        limits,
        control,
        snapshots,
        metrics,
        mini_batcher,
        work: std::collections::VecDeque::new(),
        triggers: std::collections::VecDeque::new(),
        delayed: None,
        phase: Phase::Reading,
        rows_in: 0,
        is_idle_deferred: false,
        activations: PendingActivations::default(),
        handover: initial_rows.map(|rows| PendingHandover::new(rows, is_concurrent)),
        is_held,
        deferred_watermark: DeferredWatermark::default(),
    })
}

fn cut_short(error: &tokio::task::JoinError) -> Error {
    Error::internal("reading the snapshot was interrupted").with_detail(error.to_string())
}

/// Sorts `channels` into the order of the plan's `endpoints`. Fails if a channel is missing or unexpected.
fn in_order<T>(what: &str, endpoints: &[Endpoint], channels: Vec<(ChannelId, T)>) -> Result<Vec<(ChannelId, T)>> {
    let mut channels: BTreeMap<ChannelId, T> = channels.into_iter().collect();
    let ordered = endpoints.iter().map(|Endpoint { channel, .. }| {
        let end = channels.remove(channel);
        end.map(|end| (channel.clone(), end))
            .ok_or_else(|| Error::internal(format!("{what} channel {channel} is missing")))
    });
    let ordered = ordered.collect::<Result<Vec<_>>>()?;
    match channels.keys().next() {
        Some(channel) => Err(Error::internal(format!("{what} channel {channel} is not in the plan"))),
        None => Ok(ordered),
    }
}

struct Builder<'a> {
    plan: &'a SubtaskPlan,
    functions: UserFunctions,
    factory: &'a dyn ConnectorFactory,
    io: &'a Handle,
    copies: &'a Arc<LocalCopies>,
    memory: &'a Arc<MemoryBudget>,
    debloat: DebloatTarget,
    lookup_warnings: &'a SourceWarnings,
    /// The handle in which each operator counts its bad rows.
    operator_warnings: BTreeMap<OperatorId, SourceWarnings>,
    written_keys: BTreeMap<OperatorId, WrittenKeys>,
    clocks: OperatorClocks,
    /// The records for the sinks that have not been built yet.
    newer_keys: BTreeMap<OperatorId, handover::NewerKeys>,
    senders: Vec<(ChannelId, ChannelSender)>,
    outputs: Outputs,
}

impl<'a> Builder<'a> {
    fn head(&self) -> Result<&'a Operator> {
        let id = self.plan.chain.operators.first().copied().unwrap_or(OperatorId(self.plan.chain.id.0));
        self.operator(id)
    }

    fn operator(&self, id: OperatorId) -> Result<&'a Operator> {
        self.plan.graph.operator(id).ok_or_else(|| Error::internal(format!("operator {id} is not in the graph")))
    }

    /// Builds the node of an operator and all of its downstream nodes in the chain.
    fn node(&mut self, operator: &'a Operator) -> futures::future::LocalBoxFuture<'_, Result<Node>> {
        Box::pin(async move {
            let warnings = self.lookup_warnings.with_own_counts();
            let can_reject = matches!(operator.spec, OperatorSpec::Sink(_) | OperatorSpec::Join(_));
            let errors = can_reject.then(|| ErrorHandler::of(&self.plan.graph, operator, &warnings));
            let rejections = errors.flatten().map(Rejections::new);
            let clock = self.clocks.add(self.plan, operator);
            let make = keyed::maker_with_functions(
                &self.plan.graph,
                operator,
                self.plan.key_range,
                &clock,
                &self.functions,
                rejections.clone(),
            );
            let mut node = match make.map_err(|error| named(&operator.name, error))? {
                Some(make) => self.keyed_node(operator, make, clock).await?,
                None => {
                    let position = OutputPosition::of(self.plan, operator.uid.as_deref().unwrap_or_default());
                    let stage = self.stage(operator, &warnings, rejections.clone(), &position).await;
                    let stage = stage.map_err(|error| named(&operator.name, error))?;
                    let mut node = Node::new(&operator.name, operator.uid.clone(), stage, self.memory);
                    node.store_output_position(position);
                    node
                }
            };
            if let Some(keys) = WrittenKeys::of(self.plan, operator, &warnings) {
                self.written_keys.insert(operator.id, keys.clone());
                node.record_keys_in(keys);
            }
            self.newer_keys.remove(&operator.id).into_iter().for_each(|keys| node.record_newer_keys_in(keys));
            self.operator_warnings.insert(operator.id, warnings.clone());
            node.report_bad_rows_of(warnings);
            rejections.into_iter().for_each(|rejections| node.emit_letters_of(rejections));
            node.report_as(operator.id);
            node.set_accepts_refreshes(accepts_refreshes(&self.plan.graph, operator));
            if matches!(operator.spec, OperatorSpec::LookupJoin(_))
                && let Some(input) = InputEdges::chained(self.plan, operator)
            {
                let restored = self.in_flight_rows(&input).await?;
                node.store_queued_rows(input, restored)?;
            }
            let plan = self.plan;
            for (number, edge) in (0u32..).zip(&plan.graph.edges) {
                if edge.from != operator.id {
                    continue;
                }
                let link = match &edge.exchange {
                    Exchange::Chained => Link::Node(Box::new(self.node(self.operator(edge.to)?).await?)),
                    exchange => Link::Edge(self.edge(number, exchange)?),
                };
                node.link(edge.output, link);
            }
            Ok(node)
        })
    }

    fn edge(&mut self, number: u32, exchange: &Exchange) -> Result<usize> {
        let (mine, others) = std::mem::take(&mut self.senders).into_iter().partition(|(id, _)| id.edge == number);
        self.senders = others;
        let mine: Vec<(ChannelId, ChannelSender)> = mine;
        self.outputs.add(exchange, mine.into_iter().map(|(_, sender)| sender).collect())
    }

    /// Builds the stage of an operator without keyed state.
    async fn stage(
        &self,
        operator: &Operator,
        warnings: &SourceWarnings,
        rejections: Option<Rejections>,
        position: &OutputPosition,
    ) -> Result<Stage> {
        let errors = || ErrorHandler::of(&self.plan.graph, operator, warnings);
        let input = || keyed::input_schema(&self.plan.graph, operator, 0);
        Ok(match &operator.spec {
            OperatorSpec::Source(_) => Stage::Head,
            OperatorSpec::Calc(spec) => {
                let summarizers = summarizers_of_input(&self.plan.graph, operator);
                let input = Summarizer::schema_with(&summarizers, input()?);
                let calc = Calc::from_spec(spec, &input, &operator.schema)?.handling_errors(errors());
                let calc = calc.succeeding(FormerCalc::all(&self.plan.graph, operator.id)).over_summaries(summarizers);
                Stage::Operator(Box::new(self.over_changes(operator, calc, &input)))
            }
            OperatorSpec::LocalAggregate(spec) => {
                Stage::Operator(Box::new(LocalAggregate::new(spec, input()?, Arc::clone(&operator.schema))?))
            }
            OperatorSpec::WindowAggregate(_)
            | OperatorSpec::GroupAggregate(_)
            | OperatorSpec::Rank(_)
            | OperatorSpec::Over(_)
            | OperatorSpec::Pattern(_)
            | OperatorSpec::TemporalFilter(_)
            | OperatorSpec::Join(_) => return Err(Error::internal("the operator unexpectedly has keyed state")),
            OperatorSpec::LookupJoin(spec) => {
                let context = LookupContext {
                    spec: spec.as_ref().clone(),
                    io: self.io.clone(),
                    store_address: self.plan.store_address.clone(),
                    name: format!("{}-{}-{}", self.plan.id.job, operator.id, self.plan.id.index),
                    warnings: warnings.clone(),
                };
                let output = Arc::clone(&operator.schema);
                let rows = BatchLimits::default().rows;
                if let Some(client) = self.factory.lookup_client(context.clone())? {
                    return Ok(Stage::Operator(Box::new(remote::operator(spec, output, client, rows)?)));
                }
                let changes = self.factory.lookup(context)?;
                Stage::Operator(Box::new(LookupJoin::new(spec.as_ref().clone(), output, changes, rows).await?))
            }
            OperatorSpec::Call(spec) => {
                Stage::Operator(call::build(&self.plan.graph, operator, spec, &self.functions, errors())?)
            }
            OperatorSpec::Unnest(spec) => {
                let output = Arc::clone(&operator.schema);
                let rows = BatchLimits::default().rows;
                match &spec.windows {
                    Some(windows) => Stage::Operator(Box::new(WindowAssigner::new(spec, windows, output, rows)?)),
                    None => Stage::Operator(Box::new(Unnest::new(spec.clone(), output, rows))),
                }
            }
            OperatorSpec::Sink(spec) => {
                let context = self.sink_context(operator, spec, warnings, rejections, position.clone())?;
                let sink = self.factory.sink(context.clone())?;
                Stage::Sink(undo_log::around(self.plan, operator, &context, sink).await?)
            }
        })
    }

    fn sink_context(
        &self,
        operator: &Operator,
        spec: &SinkSpec,
        warnings: &SourceWarnings,
        rejections: Option<Rejections>,
        position: OutputPosition,
    ) -> Result<SinkContext> {
        Ok(SinkContext {
            spec: spec.clone(),
            schema: Arc::clone(&operator.schema),
            io: self.io.clone(),
            store_address: self.plan.store_address.clone(),
            job: self.plan.id.job.clone(),
            uid: uid(operator)?,
            subtask: self.plan.id.index.0,
            parallelism: self.plan.chain.parallelism.get(),
            attempt: self.plan.id.attempt.0,
            retractions: Retractions::of(&self.plan.graph, operator.id, spec),
            is_append_only: self
                .plan
                .graph
                .changelog_of_each()
                .get(&operator.id)
                .is_some_and(|changes| changes.is_inserts()),
            replaces_all: self.plan.replaces_all,
            warnings: warnings.clone(),
            rejections,
            peers: PeerSink::all(&self.plan.graph, operator, spec),
            // A repeated row does no harm unless it replaces a newer one.
            lease: match spec.connector.publishes_changes() && !spec.primary_key.is_empty() {
                true => self.plan.write_lease.clone(),
                false => WriteLease::default(),
            },
            obsolete_rows: ObsoleteRows::default(),
            position,
            has_marker: self.plan.markers,
            has_checkpoints: self.plan.graph.options.checkpoint_interval_ms.is_some(),
            debloat: match self.plan.graph.options.unaligned_after_ms() {
                Some(_) => self.debloat.with_short_queues(),
                None => self.debloat,
            },
        })
    }

    /// Configures a calc for the way in which its input retracts or replaces rows.
    fn over_changes(&self, operator: &Operator, calc: Calc, input: &SchemaRef) -> Calc {
        let graph = &self.plan.graph;
        let inputs: Vec<_> = graph.inputs(operator.id).filter(|edge| edge.output == Output::Main).collect();
        let changes = inputs.iter().map(|edge| graph.changelog(edge.from)).fold(Changelog::INSERTS, Changelog::or);
        if changes.is_inserts() {
            return calc;
        }
        if !changes.update_after || changes.update_before {
            return calc.over_changes(input, None, Clock::Machine);
        }
        // The input has no `UpdateBefore` rows, so a replaced row must be identified by its key.
        match inputs.as_slice() {
            [edge] => match graph.operator(edge.from).map(|operator| &operator.spec) {
                Some(OperatorSpec::GroupAggregate(group)) => {
                    calc.over_changes(input, Some((0..group.keys.len()).collect()), Clock::Machine)
                }
                _ => calc,
            },
            _ => calc,
        }
    }

    /// Builds the node of a keyed operator and restores its state.
    async fn keyed_node(&self, operator: &Operator, make: Make, clock: Clock) -> Result<Node> {
        let is_ordered = needs_time_order(&self.plan.graph, operator, self.plan.key_range);
        let make: Make = match needs_last_row_order(&self.plan.graph, operator, self.plan.key_range) {
            true => Box::new(move || {
                let mut operator = make()?;
                operator.order_by_last_rows();
                Ok(operator)
            }),
            false => make,
        };
        let first = make().map_err(|error| named(&operator.name, error))?;
        let migration = self.plan.restore.as_ref().and_then(|restore| restore.migrations.get(operator.uid.as_ref()?));
        let mut stored = self.stored(migration.map_or(&operator.uid, |migration| &migration.from).clone()).await?;
        let converter = stored
            .as_ref()
            .and_then(|stored| StateConverter::new(&self.plan.graph, operator, migration, &stored.parts));
        if let (Some(stored), Some(converter)) = (&mut stored, &converter) {
            converter.select_files(&mut stored.parts);
        }
        let latest_end = LatestWindowEnd::of(&operator.spec, stored.as_ref().map_or(&[], |stored| &stored.parts));
        let must_restore_eagerly = latest_end.is_some_and(|latest| latest.needs_restored_rows);
        let node = |stage| {
            let node =
                Node::new(&operator.name, operator.uid.clone(), stage, self.memory).with_latest_window_end(latest_end);
            if is_ordered { node.with_time_order(self.memory) } else { node }
        };
        let mut node = match self.memory.spill().filter(|_| !first.key_columns(0).is_empty()) {
            None => node(Stage::Operator(first)),
            Some(space) => {
                let range = self.plan.key_range;
                let mut spilling = Spilling::new(first, make, range, space, self.memory)
                    .with_operator_clock(clock)
                    .with_reordering(is_reorderable(&self.plan.graph, operator, range));
                // Do not restore lazily with local copies: it would be too late to fall back from a copy that turns out
                // to be damaged.
                if let Some(stored) = stored.take_if(|stored| {
                    !self.copies.is_on() && !must_restore_eagerly && spilling.can_restore_lazily(stored)
                }) {
                    let horizon = Horizon::restored(&stored.parts, stored.range);
                    let watermark = Watermark(horizon.least_ms());
                    let read_ahead = SnapshotAccount::new(Arc::clone(self.memory), &operator.name);
                    let started = spilling.restore_lazily_with(stored, converter, read_ahead).await;
                    started.map_err(|error| named(&operator.name, error))?;
                    let mut node = node(Stage::Spilling(Box::new(spilling)));
                    node.finish_restore(horizon, watermark)?;
                    return Ok(node);
                }
                node(Stage::Spilling(Box::new(spilling)))
            }
        };
        if let Some(stored) = stored {
            self.restore(operator, stored, converter, &mut node).await?;
        }
        Ok(node)
    }

    /// Returns the location of an operator's state, if the job starts from a snapshot that has state for it.
    async fn stored(&self, uid: Option<OperatorUid>) -> Result<Option<StoredState>> {
        let Some((restore, uid)) = self.plan.restore.as_ref().zip(uid) else { return Ok(None) };
        let parts: Vec<_> = restore.operators.iter().filter(|snapshot| snapshot.uid == uid).cloned().collect();
        if parts.is_empty() {
            return Ok(None);
        }
        let directory = restore.directory_of(&uid).to_owned();
        let roots = Arc::clone(&self.plan.roots);
        let checking = tokio::task::spawn_blocking(move || check_roots(&directory, &roots).map(|()| directory));
        let directory = checking.await.unwrap_or_else(|error| Err(cut_short(&error)))?;
        Ok(Some(StoredState { directory, uid, parts, range: self.plan.key_range }))
    }

    /// Restores an operator's state eagerly.
    ///
    /// A blocking thread reads at most a few batches ahead of the slot's thread, so little state is in memory twice.
    /// That thread may safely block on this one, because no other slot and no snapshot writer needs it.
    async fn restore(
        &self,
        operator: &Operator,
        stored: StoredState,
        converter: Option<StateConverter>,
        node: &mut Node,
    ) -> Result<()> {
        let horizon = Horizon::restored(&stored.parts, stored.range);
        let watermark = match &operator.spec {
            // The horizon of a processing-time window is not a watermark.
            OperatorSpec::WindowAggregate(spec) if spec.time_column.is_none() => Watermark::MIN,
            _ => Watermark(horizon.least_ms()),
        };
        let started = Instant::now();
        let (sender, mut batches) = mpsc::channel(1);
        let copies = Arc::clone(self.copies);
        let memory = node.memory();
        let reading = tokio::task::spawn_blocking(move || {
            // The send fails, which stops the read, if the subtask has failed or was cancelled.
            let take = |rows| sender.blocking_send(rows).is_ok();
            read_state(&copies, &stored.directory, &stored.parts, stored.range, &memory, take)
                .map_err(|error| stored.blame(error))
        });
        while let Some(mut rows) = batches.recv().await {
            if let Some(converter) = &converter {
                rows = converter.convert(rows).map_err(|error| named(&operator.name, error))?;
            }
            node.restore(rows).await?;
            // Let the other subtasks of the slot run.
            tokio::task::yield_now().await;
        }
        let read = reading.await.unwrap_or_else(|error| Err(cut_short(&error)));
        read.map_err(|error| named(&operator.name, error))?;
        node.finish_restore(horizon, watermark)?;
        node.spill_if_needed().await?;
        info!(
            subtask = %self.plan.id, operator = operator.name, state_bytes = node.state_bytes(),
            elapsed_ms = started.elapsed().as_millis() as u64, "state restored"
        );
        Ok(())
    }

    /// Builds the input of a subtask without a source, and restores its in-flight rows.
    async fn gate(&self, head: &Operator, aligned: InputGate, edges: &InputEdges) -> Result<OvertakingGate> {
        let timeout = match self.plan.graph.options.unaligned_after_ms() {
            Some(ms) if edges.can_store(self.plan) => Some(Duration::from_millis(ms)),
            _ => None,
        };
        let sizer = BatchSizer::new(self.debloat, BatchLimits::default().rows, 1);
        let memory = SnapshotAccount::new(Arc::clone(self.memory), &head.name);
        let mut gate = OvertakingGate::new(aligned, timeout, sizer, memory);
        for event in self.in_flight_rows(edges).await? {
            gate.push(event);
        }
        Ok(gate)
    }

    /// Reads this subtask's share of the rows that the restored checkpoint holds for `edges`.
    async fn in_flight_rows(&self, edges: &InputEdges) -> Result<Vec<GateEvent>> {
        let Some(stored) = self.stored(Some(IN_FLIGHT_UID.to_owned())).await? else { return Ok(Vec::new()) };
        let edges = edges.clone();
        let reading = tokio::task::spawn_blocking(move || edges.restore(&stored).map_err(|error| stored.blame(error)));
        reading.await.unwrap_or_else(|error| Err(cut_short(&error)))
    }

    /// Reads the records of the files that a source had found.
    async fn file_table(&self, operator: &Operator, range: KeyRange, node: &Node) -> Result<FileTable> {
        let Some(stored) = self.stored(operator.uid.clone()).await? else { return Ok(FileTable::default()) };
        let copies = Arc::clone(self.copies);
        let memory = node.memory();
        let reading = tokio::task::spawn_blocking(move || {
            let all_parts = (range != stored.range).then(|| all_parts(&copies, &stored.directory, &stored.parts));
            let parts = all_parts.transpose()?.unwrap_or_else(|| stored.parts.clone());
            let mut table = FileTable::default();
            let mut restored = Ok(());
            let take = |rows| {
                restored = table.restore(&rows);
                restored.is_ok()
            };
            let read = read_state(&copies, &stored.directory, &parts, range, &memory, take);
            read.and(restored).map(|()| table).map_err(|error| stored.blame(error))
        });
        reading.await.unwrap_or_else(|error| Err(cut_short(&error))).map_err(|error| named(&operator.name, error))
    }

    async fn reader(
        &self,
        operator: &Operator,
        spec: &SourceSpec,
        limits: BatchLimits,
        node: &mut Node,
    ) -> Result<SourceReader> {
        let plan = self.plan;
        let sizer = BatchSizer::new(self.debloat, limits.rows, plan.outputs.len());
        let (listing, splits): (Vec<_>, Vec<_>) = plan.splits.iter().cloned().partition(SplitPosition::is_listing);
        let mut context = SourceContext {
            spec: spec.clone(),
            splits: splits.clone(),
            batch_size: sizer.size().clone(),
            needs: OutputNeeds::of(&plan.graph, operator.id, plan.id.attempt.0 > 1 || plan.restore.is_some()),
            schedule: ReadSchedule::of(&plan.graph, self.factory),
            io: self.io.clone(),
            store_address: plan.store_address.clone(),
            name: format!("{}-{}-{}", plan.id.job, uid(operator)?, plan.id.index),
        };
        let pairing = Pairing::new(plan, &uid(operator)?, &mut context);
        let source = self.factory.source(context)?;
        let rules = ReaderRules::new(plan, operator, spec, source.awaits_splits(), limits, sizer)?;
        let warnings = self.lookup_warnings.with_own_counts();
        let errors = ErrorHandler::of(&plan.graph, operator, &warnings);
        let calls = SourceCalls::of(&plan.graph, operator, spec, &self.functions, errors.as_ref())?;
        let former_steps = plan.graph.options.former_steps(operator.id).unwrap_or_default();
        let former_scan = former_steps.iter().find_map(|step| match &plan.graph.operator(step.operator)?.spec {
            OperatorSpec::Source(old) => Some(old),
            _ => None,
        });
        let is_repeated = former_scan.map(|old| self.factory.repetition_check(spec, old, self.io)).transpose()?;
        let rules = rules.with_calls(calls).handling_errors(errors).with_repetition_check(is_repeated);
        source.warnings().cloned().into_iter().chain([warnings]).for_each(|handle| node.report_bad_rows_of(handle));
        let files = match listing.first() {
            Some(position) => {
                let lister = source.lister()?;
                let range = Files::restored_range(plan, position, lister.as_ref());
                let table = self.file_table(operator, range, node).await?;
                Some(Files::new(plan, operator, spec, position, table, lister).await?)
            }
            None => None,
        };
        Ok(SourceReader::new(source, splits, rules, Instant::now()).with_files(files).paired(pairing))
    }
}

fn uid(operator: &Operator) -> Result<String> {
    operator.uid.clone().ok_or_else(|| Error::internal(format!("operator {} has no uid", operator.name)))
}
