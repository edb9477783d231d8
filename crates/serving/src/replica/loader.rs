//! Turns the successive snapshots of a job into versions of its tables. All functions block.
//!
//! The cost of a load follows from what has changed: the plan is decoded once, a table whose files are the same keeps its
//! version, and only new files are copied and indexed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use weir_proto::convert::graph::decode_graph;
use weir_sorted_runs::Run;
use weir_state::FileReader;
use weir_state::manifest::{Manifest, read_manifest};
use weir_state::pack::Packing;
use weir_types::graph::JobGraph;
use weir_types::index::TableIndex;
use weir_types::materialized::{MaterializedTable, TableSnapshot};
use weir_types::snapshot::{SHARED_PREFIX, StateFile};
use weir_types::{Code, Error, Result};

use super::codec::RowCodec;
use super::failures::Failure;
use super::index::{Derivation, ResolvedIndex, VersionIndex};
use super::layers::{Layer, Layers, RunKind};
use super::store::RunStore;
use super::version::{Digest, TableVersion};

/// The number of state files that are opened before they are copied, because the next checkpoint may delete them.
const OPEN_FILES_MAX: usize = 64;

/// The versions of the tables in one snapshot, by name.
pub(crate) type Versions = BTreeMap<String, Arc<TableVersion>>;

/// The results of the previous load of one job.
#[derive(Debug)]
pub(super) struct Loader {
    namespace: String,
    /// The indexes of the namespace.
    pub(super) indexes: Arc<[TableIndex]>,
    plan: Option<Arc<Plan>>,
    versions: Versions,
}

/// The graph that a job had when it took a snapshot.
#[derive(Debug)]
struct Plan {
    encoded: String,
    graph: JobGraph,
    tables: Vec<(MaterializedTable, Arc<RowCodec>)>,
}

/// A state file of a table, with the name of its run.
#[derive(Clone, Copy)]
struct TableFile<'a> {
    name: Digest,
    file: &'a StateFile,
    codec: &'a RowCodec,
}

impl Loader {
    pub(super) fn new(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), indexes: Arc::default(), plan: None, versions: Versions::new() }
    }

    /// Copies the tables of a snapshot, or `only` one of them. Only state files that have no run yet are read.
    pub(super) fn load(&mut self, store: &RunStore, snapshot: &TableSnapshot, only: Option<&str>) -> Result<Versions> {
        let source = weir_state::open_store(&snapshot.directory)?;
        let manifest = read_manifest(source.as_ref())?;
        if snapshot.id.as_ref().is_some_and(|id| *id != manifest.snapshot) {
            return Err(Error::new(Code::Corrupt, format!("{} contains another snapshot", snapshot.directory)));
        }
        let Some(plan) = self.plan_of(&manifest)? else { return Ok(Versions::new()) };
        let mut failures = Failure::of_tables(&plan.graph, &manifest.operators);
        let mut versions = Versions::new();
        let mut changed = Vec::new();
        for (definition, codec) in plan.tables.iter().filter(|(table, _)| only.is_none_or(|name| table.name == name)) {
            let files = files_of(&manifest, definition, codec);
            let is_unchanged = |version: &&Arc<TableVersion>| {
                version.layers.all.iter().map(|layer| layer.name).eq(files.iter().map(|file| file.name))
                    && version.definition == *definition
                    && !version.is_damaged()
                    && version.failure.is_none()
                    && !failures.contains_key(&definition.name)
            };
            match self.versions.get(&definition.name).filter(is_unchanged) {
                Some(version) => versions.extend([(definition.name.clone(), Arc::clone(version))]),
                None => changed.push((definition, codec, files)),
            }
        }
        let runs = copy_files(store, &Packing::new(source), changed.iter().flat_map(|(_, _, files)| files))?;
        for (definition, codec, files) in changed {
            let layers = files.iter().map(|file| Layer { name: file.name, run: Arc::clone(&runs[&file.name]) });
            let layers = Layers::new(Arc::clone(codec), layers.collect());
            let mut version = TableVersion::new(&self.namespace, definition.clone(), layers);
            version.failure = failures.remove(&definition.name);
            if version.layers.has_erasures() {
                version.keys_by_hash = Derivation::Hash.runs(store, &version.layers, |_| true)?;
            }
            store.record(&version)?;
            versions.insert(definition.name.clone(), Arc::new(version));
        }
        Ok(self.replace_versions(store, versions))
    }

    /// Returns the loaded versions with the current indexes, and with the runs that have been built for them since.
    pub(super) fn update_indexes(&mut self, store: &RunStore) -> Versions {
        self.replace_versions(store, self.versions.clone())
    }

    fn replace_versions(&mut self, store: &RunStore, mut versions: Versions) -> Versions {
        for (name, version) in &mut versions {
            let indexes = ResolvedIndex::all(&self.indexes, &version.definition);
            if version.has_indexes(&indexes) {
                continue;
            }
            // Indexing a new run costs about as much as its copy. Older runs are left to a background build.
            let previous = self.versions.get(name);
            let is_new = |layer: &Layer| previous.is_none_or(|previous| !previous.layers.contains(layer.name));
            let layers = Arc::clone(&version.layers);
            let attach = |index: ResolvedIndex| {
                let runs = Derivation::Columns(&index.columns).runs(store, &layers, is_new);
                // That build also repeats a failed one, and reports its error.
                let runs = runs.unwrap_or_else(|_| vec![None; layers.all.len()]);
                let built = Arc::new(VersionIndex::secondary(&index, &layers, runs));
                (index, built)
            };
            Arc::make_mut(version).secondary = indexes.into_iter().map(attach).collect();
        }
        self.versions.clone_from(&versions);
        versions
    }

    fn plan_of(&mut self, manifest: &Manifest) -> Result<Option<Arc<Plan>>> {
        let Some(encoded) = &manifest.plan else { return Ok(None) };
        if self.plan.as_ref().is_none_or(|plan| plan.encoded != *encoded) {
            let bytes = BASE64_STANDARD.decode(encoded).map_err(|error| {
                Error::new(Code::Corrupt, format!("the plan of snapshot {} is damaged", manifest.snapshot))
                    .with_detail(error.to_string())
            })?;
            let graph = decode_graph(&bytes)?;
            let with_codec = |table| RowCodec::new(&table).map(|codec| (table, Arc::new(codec)));
            let tables = MaterializedTable::all(&graph).into_iter().map(with_codec).collect::<Result<_>>()?;
            self.plan = Some(Arc::new(Plan { encoded: encoded.clone(), graph, tables }));
        }
        Ok(self.plan.clone())
    }
}

fn files_of<'a>(manifest: &'a Manifest, table: &MaterializedTable, codec: &'a RowCodec) -> Vec<TableFile<'a>> {
    let parts = manifest.operators.iter().filter(|part| part.uid == table.state_uid);
    let files = parts.flat_map(|part| &part.files).filter(|file| file.table == codec.state_table());
    let named = |file: &'a StateFile| {
        // The name of a shared file includes the snapshot that wrote it.
        let writer = if file.path.starts_with(SHARED_PREFIX) { "" } else { manifest.snapshot.as_str() };
        let content = format!("{} {} {}", file.bytes, file.crc32c, codec.fingerprint);
        TableFile { name: Digest::of([manifest.job.as_str(), writer, &file.path, &content]), file, codec }
    };
    files.map(named).collect()
}

/// Returns the run of each file, and copies those that have none.
fn copy_files<'a>(
    store: &RunStore,
    source: &Packing,
    files: impl Iterator<Item = &'a TableFile<'a>>,
) -> Result<HashMap<Digest, Arc<Run>>> {
    let mut runs = HashMap::new();
    let mut missing = Vec::new();
    for file in files {
        match store.open_run(file.name) {
            Some(run) => runs.extend([(file.name, run)]),
            None => missing.push(file),
        }
    }
    // Small files are the first that later checkpoints replace.
    missing.sort_by_key(|missing| missing.file.bytes);
    source.preload(missing.iter().map(|missing| missing.file));
    for chunk in missing.chunks(OPEN_FILES_MAX) {
        let readers = chunk.iter().map(|missing| FileReader::open(source, missing.file)).collect::<Result<Vec<_>>>()?;
        for (TableFile { name, file, codec }, reader) in chunk.iter().zip(readers) {
            let kind = match (file.deletes, reader.schema().fields().len()) {
                (false, _) => RunKind::Rows,
                (true, 1) => RunKind::ErasedHashes,
                (true, _) => RunKind::Tombstones,
            };
            let mut blocks = 0..reader.blocks().len();
            let run = store.write_run(*name, kind, |push| {
                blocks.try_for_each(|block| codec.encode(&reader.read(block)?, kind, push))
            })?;
            runs.insert(*name, run);
        }
    }
    Ok(runs)
}
