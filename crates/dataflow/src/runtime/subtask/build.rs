//! Builds a subtask from its plan. The chained edges of the job graph become the operator tree, and all other edges
//! become exchanges.

mod restore;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow_schema::SchemaRef;
use tokio::runtime::Handle;
use tokio::time::Instant;
use weir_operators::aggregate::summary::Summarizer;
use weir_operators::calc::{Calc, FormerCalc};
use weir_operators::call;
use weir_operators::clock::Clock;
use weir_operators::conversion::Converter;
use weir_operators::dead_letters::{ErrorHandler, Rejections};
use weir_operators::late::Borders;
use weir_operators::local_aggregate::LocalAggregate;
use weir_operators::lookup::{LookupContext, LookupJoin, remote};
use weir_operators::unnest::Unnest;
use weir_operators::user_function::UserFunctions;
use weir_operators::warnings::SourceWarnings;
use weir_operators::window::assigner::WindowAssigner;
use weir_state::{LocalCopies, Runs, read_state};
use weir_types::changelog::Changelog;
use weir_types::dead_letters::ERROR_MODE;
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
use super::handover::{HandoverMode, PendingHandover};
use super::lineage::Lineage;
use super::mini_batch::MiniBatcher;
use super::percentiles::summarizers_of_input;
use super::refreshes::accepts_refreshes;
use super::snapshot::Snapshots;
use super::{Input, Phase, Subtask, SubtaskContext, keyed};
use crate::ConnectorFactory;
use crate::batch_size::BatchSizer;
use crate::delivery::{OutputNeeds, Retractions};
use crate::output_position::OutputPosition;
use crate::read_schedule::ReadSchedule;
use crate::runtime::backlogs::BacklogReporter;
use crate::runtime::chain::{Link, Node, OperatorChain, Stage, named};
use crate::runtime::channel::ChannelSender;
use crate::runtime::exchange::{BatchLimits, Outputs};
use crate::runtime::failed_rows::SubtaskTallies;
use crate::runtime::handover;
use crate::runtime::in_flight::InputEdges;
use crate::runtime::input_gate::{GateEvent, InputGate};
use crate::runtime::isolation;
use crate::runtime::key_sampler::KeySampler;
use crate::runtime::memory::{MemoryBudget, SnapshotAccount};
use crate::runtime::overtaking::OvertakingGate;
use crate::runtime::plan::{Endpoint, SubtaskPlan};
use crate::runtime::source_reader::{FileTable, Files, Pairing, ReaderRules, SourceCalls, SourceReader, all_parts};
use crate::runtime::undo_log::{self, ObsoleteRows};
use crate::runtime::written_keys::WrittenKeys;
use crate::sink::{PeerSink, SinkContext};
use crate::source::SourceContext;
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
        packer,
        backlogs,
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
        restored_runs: BTreeMap::new(),
        clocks: OperatorClocks::default(),
        tallies: SubtaskTallies::default(),
        newer_keys: handover::concurrent_corrections(&plan),
        senders: in_order("output", &plan.outputs, outputs)?,
        outputs: Outputs::new(limits).with_borders(Borders::of(&plan.graph)),
    };
    let handover_mode = match (handover::seeds_in_background(&plan), builder.newer_keys.is_empty()) {
        (true, _) => HandoverMode::Background,
        (false, true) => HandoverMode::BeforeInput,
        (false, false) => HandoverMode::BesideInput,
    };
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
    let tallies = builder.tallies;
    let restored_runs = Arc::new(builder.restored_runs);
    let lineage = plan.restore.as_ref().map(|restore| Lineage::restored(&restore.directory, restored_runs));
    let chain = OperatorChain::new(root, builder.outputs);
    let initial_rows = handover::initial_rows(&plan, &builder.operator_warnings, &builder.written_keys)?;
    let is_held = matches!(input, Input::Source(_)) && handover::must_hold_sources(&plan);
    let key_sampler = KeySampler::of(&plan, head.id);
    let is_keyed = matches!(input, Input::Gate(_)) && head.uid.is_some() && head.spec.table().is_none();
    let mini_batcher = is_keyed.then(|| MiniBatcher::of(&plan.graph, head, factory, debloat, &memory, &backlogs));
    let backlog = matches!(input, Input::Source(_)).then(|| BacklogReporter::new(&backlogs, head.id, plan.id.index));
    let incremental = plan.graph.options.checkpoints_incremental;
    let snapshots = Snapshots::new(plan.id.clone(), files, grants, events, incremental)
        .with_copies(copies)
        .with_packer(&packer)
        .with_lineage(lineage.unwrap_or_default())
        .within(plan.roots);
    Ok(Subtask {
        id: plan.id,
        input,
        input_edges,
        key_sampler,
        chain,
        clocks,
        tallies,
        limits,
        control,
        snapshots,
        metrics,
        mini_batcher,
        backlog,
        work: std::collections::VecDeque::new(),
        triggers: std::collections::VecDeque::new(),
        delayed: None,
        phase: Phase::Reading,
        rows_in: 0,
        is_idle_deferred: false,
        activations: PendingActivations::default(),
        handover: initial_rows.map(|rows| PendingHandover::new(rows, handover_mode)),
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
    /// The restored runs on which the first checkpoint can build.
    restored_runs: BTreeMap<OperatorUid, Runs>,
    clocks: OperatorClocks,
    tallies: SubtaskTallies,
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
            let can_reject =
                matches!(operator.spec, OperatorSpec::Sink(_) | OperatorSpec::Join(_) | OperatorSpec::Pattern(_));
            // The reader of a source has its own handler.
            let is_source = matches!(operator.spec, OperatorSpec::Source(_));
            let errors = if is_source { None } else { self.error_handler(operator, &warnings) };
            let rejections = errors.clone().filter(|_| can_reject).map(Rejections::new);
            self.tallies.restore(self.plan, operator);
            let clock = self.clocks.add(self.plan, operator);
            let make = keyed::maker_with_functions(
                &self.plan.graph,
                operator,
                self.plan.key_range,
                &clock,
                &self.functions,
                rejections.clone(),
            );
            if let Some(keys) = WrittenKeys::of(self.plan, operator, &warnings) {
                self.written_keys.insert(operator.id, keys);
            }
            let mut node = match make.map_err(|error| named(&operator.name, error))? {
                Some(make) => {
                    let (node, runs) = self.keyed_node(operator, make, clock).await?;
                    self.restored_runs.extend(operator.uid.clone().map(|uid| (uid, runs)));
                    node
                }
                None => {
                    let position = OutputPosition::of(self.plan, operator.uid.as_deref().unwrap_or_default());
                    let stage = self.stage(operator, &warnings, errors, rejections.clone(), &position).await;
                    let stage = stage.map_err(|error| named(&operator.name, error))?;
                    let mut node = Node::new(&operator.name, operator.uid.clone(), stage, self.memory);
                    node.store_output_position(position);
                    node
                }
            };
            node.separate_changes(&self.plan.graph, operator);
            if let Some(keys) = self.written_keys.get(&operator.id) {
                node.record_keys_in(keys.clone());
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
                let restored = self.in_flight_rows(operator, &input).await?;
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
            let seeded_links = handover::seeded_links(plan, operator.id);
            if handover::seeds_in_background(plan) && !seeded_links.is_empty() {
                node.hold_changes_for(seeded_links);
            }
            Ok(node)
        })
    }

    fn error_handler(&mut self, operator: &Operator, warnings: &SourceWarnings) -> Option<ErrorHandler> {
        let handler = ErrorHandler::of(&self.plan.graph, operator, warnings)?;
        self.tallies.add(handler.tally());
        Some(handler)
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
        errors: Option<ErrorHandler>,
        rejections: Option<Rejections>,
        position: &OutputPosition,
    ) -> Result<Stage> {
        let input = || keyed::input_schema(&self.plan.graph, operator, 0);
        Ok(match &operator.spec {
            OperatorSpec::Source(_) => Stage::Head,
            OperatorSpec::Calc(spec) => {
                let summarizers = summarizers_of_input(&self.plan.graph, operator);
                let input = Summarizer::schema_with(&summarizers, input()?);
                let calc = Calc::from_spec(spec, &input, &operator.schema)?.handling_errors(errors);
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
                let space = self.memory.lookup_space(&operator.name);
                let context = LookupContext {
                    spec: spec.as_ref().clone(),
                    io: self.io.clone(),
                    store_address: self.plan.store_address.clone(),
                    name: format!("{}-{}-{}", self.plan.id.job, operator.id, self.plan.id.index),
                    warnings: warnings.clone(),
                    space: Arc::clone(&space),
                };
                let output = Arc::clone(&operator.schema);
                let rows = BatchLimits::default().rows;
                if let Some(client) = self.factory.lookup_client(context.clone())? {
                    return Ok(Stage::Operator(Box::new(remote::operator(spec, output, client, rows)?)));
                }
                let changes = self.factory.lookup(context)?;
                Stage::Lookup(Box::new(LookupJoin::new(spec.as_ref().clone(), output, changes, space, rows).await?))
            }
            OperatorSpec::Call(spec) => {
                Stage::Operator(call::build(&self.plan.graph, operator, spec, &self.functions, errors)?)
            }
            OperatorSpec::Conversion(conversion) => {
                Stage::Operator(Box::new(Converter::new(conversion.clone(), Arc::clone(&operator.schema))))
            }
            OperatorSpec::Unnest(spec) => {
                let output = Arc::clone(&operator.schema);
                let rows = BatchLimits::default().rows;
                match &spec.windows {
                    Some(windows) => Stage::Operator(Box::new(WindowAssigner::new(spec, windows, output, rows)?)),
                    None => Stage::Operator(Box::new(Unnest::new(spec.clone(), output, rows).handling_errors(errors))),
                }
            }
            OperatorSpec::Sink(spec) => {
                let context = self.sink_context(operator, spec, warnings, rejections, position.clone())?;
                let loss = self.written_keys.get(&operator.id).map(|keys| keys.loss.clone());
                let is_confined = self.factory.confined_sink_errors(&self.plan.graph);
                let sink = isolation::around(loss, is_confined, || self.factory.sink(context.clone()))?;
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
                .changelogs_of(self.plan.graph.ending_in(operator.id))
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

    /// Builds the input of a subtask without a source, and restores its in-flight rows.
    async fn gate(&self, head: &Operator, aligned: InputGate, edges: &InputEdges) -> Result<OvertakingGate> {
        let timeout = match self.plan.graph.options.unaligned_after_ms() {
            Some(ms) if edges.can_store(self.plan) => Some(Duration::from_millis(ms)),
            _ => None,
        };
        let sizer = BatchSizer::new(self.debloat, BatchLimits::default().rows, 1);
        let memory = SnapshotAccount::new(Arc::clone(self.memory), &head.name);
        let mut gate = OvertakingGate::new(aligned, timeout, sizer, memory);
        for event in self.in_flight_rows(head, edges).await? {
            gate.push(event);
        }
        Ok(gate)
    }

    /// Reads this subtask's share of the rows that the restored checkpoint holds for the input `edges` of `consumer`.
    async fn in_flight_rows(&self, consumer: &Operator, edges: &InputEdges) -> Result<Vec<GateEvent>> {
        if handover::is_seeded_again(self.plan, consumer) {
            return Ok(Vec::new());
        }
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
        &mut self,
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
        let warnings = self.lookup_warnings.with_own_counts();
        let errors = self.error_handler(operator, &warnings);
        if errors.as_ref().is_some_and(|errors| errors.tally().is_some()) {
            // With any error mode, a connector hands its malformed records to the reader instead of failing.
            context.spec.connector.options.insert(ERROR_MODE.to_owned(), "ignore".to_owned());
        }
        let pairing = Pairing::new(plan, &uid(operator)?, &mut context);
        let mut source = self.factory.source(context)?;
        let rules = ReaderRules::new(plan, operator, spec, source.awaits_splits(), limits, sizer)?;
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
                let lister =
                    source.files().ok_or_else(|| Error::internal("this source has no files to list"))?.lister();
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
