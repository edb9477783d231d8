//! The graph of a namespace's catalogue: which tables, views, functions and jobs depend on which.
//!
//! The graph is derived from the inputs that the planner has recorded in declarations and in the sinks of materialized
//! tables. Those of earlier releases have none, but the changelogs that a job reads are always known.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use weir_types::declared::{Declaration, ObjectKind};
use weir_types::graph::{JobGraph, OperatorSpec, SinkSpec};
use weir_types::ids::JobId;
use weir_types::materialized::{MaterializedTable, TableChangelog};
use weir_types::{Code, Error, Result};

use super::{JobRecord, State};

/// The number of dependants that an error lists.
const LISTED_MAX: usize = 100;

/// A node of the graph.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatalogueObject {
    /// A function, a table or a plain view.
    Declared(ObjectKind, String),
    /// A materialized or writable table.
    Materialized(String),
    /// The other outputs of the job with this id and name.
    Job(JobId, String),
}

impl fmt::Display for CatalogueObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Declared(kind, name) => write!(formatter, "{kind} {name}"),
            Self::Materialized(name) => write!(formatter, "materialized table {name}"),
            Self::Job(id, name) => write!(formatter, "job {id} ({name})"),
        }
    }
}

/// The edges of the graph, in both directions. A materialized table also has an edge to each input of its plain views.
#[derive(Clone, Debug, Default)]
pub struct Dependencies {
    inputs: BTreeMap<CatalogueObject, BTreeSet<CatalogueObject>>,
    dependants: BTreeMap<CatalogueObject, BTreeSet<CatalogueObject>>,
}

impl Dependencies {
    fn add(&mut self, dependant: &CatalogueObject, input: CatalogueObject) {
        self.dependants.entry(input.clone()).or_default().insert(dependant.clone());
        self.inputs.entry(dependant.clone()).or_default().insert(input);
    }

    /// Returns the objects that an object reads or calls.
    pub fn inputs(&self, object: &CatalogueObject) -> impl Iterator<Item = &CatalogueObject> + use<'_> {
        self.inputs.get(object).into_iter().flatten()
    }

    /// Returns the objects that read or call an object.
    pub fn dependants(&self, object: &CatalogueObject) -> impl Iterator<Item = &CatalogueObject> + use<'_> {
        self.dependants.get(object).into_iter().flatten()
    }

    /// Returns `objects` with their direct and indirect dependants. Each precedes its inputs, unless they form a cycle.
    pub fn with_dependants(&self, objects: &[CatalogueObject]) -> Vec<CatalogueObject> {
        let mut ordered = Vec::new();
        let mut seen = BTreeSet::new();
        let mut pending: Vec<_> = objects.iter().rev().map(|object| (object, false)).collect();
        while let Some((object, is_expanded)) = pending.pop() {
            if is_expanded {
                ordered.push(object.clone());
            } else if seen.insert(object) {
                pending.push((object, true));
                pending.extend(self.dependants(object).map(|dependant| (dependant, false)));
            }
        }
        ordered
    }

    /// Returns the objects that a `DROP` of `named` removes, in the order of [`Dependencies::with_dependants`]. Without
    /// `cascades`, the plain views among the dependants remain, and become unreadable.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if a job depends on one of them, or a materialized table that the statement does not remove.
    pub fn dropped(&self, named: &[CatalogueObject], cascades: bool) -> Result<Vec<CatalogueObject>> {
        let mut all = self.with_dependants(named);
        let has_job = all.iter().any(|object| matches!(object, CatalogueObject::Job(..)));
        let has_table =
            |object: &CatalogueObject| matches!(object, CatalogueObject::Materialized(_)) && !named.contains(object);
        if !has_job && (cascades || !all.iter().any(has_table)) {
            all.retain(|object| cascades || named.contains(object));
            return Ok(all);
        }
        let describe = |object: &CatalogueObject| {
            let input =
                self.inputs(object).filter(|input| all.contains(input)).max_by_key(|input| named.contains(input))?;
            Some(format!("{object} depends on {input}"))
        };
        let others = all.iter().rev().filter(|object| !named.contains(object));
        let mut lines: Vec<String> = others.filter_map(describe).collect();
        if lines.len() > LISTED_MAX {
            let rest = format!("and {} other objects", lines.len() - LISTED_MAX);
            lines.splice(LISTED_MAX.., [rest]);
        }
        let message = match named {
            [object] => format!("cannot drop {object} because other objects depend on it"),
            _ => "cannot drop the objects because other objects depend on them".to_owned(),
        };
        let hint = match has_job {
            true => "Cancel or update these jobs first. CASCADE drops only tables and views.",
            false => "Drop them first, or write CASCADE to drop them too.",
        };
        Err(Error::new(Code::FailedPrecondition, message).with_detail(lines.join("\n")).with_hint(hint))
    }
}

impl State {
    /// Returns the graph of a namespace.
    pub fn dependencies(&self, namespace: &str) -> Dependencies {
        let jobs = || self.table_jobs().filter(|job| job.namespace == namespace);
        let tables = jobs().flat_map(|job| MaterializedTable::names(&job.graph));
        let mut relations: BTreeMap<&str, _> =
            tables.map(|name| (name, CatalogueObject::Materialized(name.to_owned()))).collect();
        let object = |declared: &Declaration| CatalogueObject::Declared(declared.kind, declared.name.clone());
        let declared =
            self.declarations(namespace).filter(|declared| declared.kind.shares_names_with(ObjectKind::Table));
        relations.extend(declared.map(|declared| (declared.name.as_str(), object(declared))));
        let mut graph = Dependencies::default();
        let mut add = |dependant, names: Vec<&String>, functions: Vec<&String>| {
            let inputs = names.into_iter().filter_map(|name| relations.get(name.as_str()).cloned());
            let functions =
                functions.into_iter().map(|name| CatalogueObject::Declared(ObjectKind::Function, name.clone()));
            inputs.chain(functions).for_each(|input| graph.add(&dependant, input));
        };
        for declared in self.declarations(namespace) {
            add(
                object(declared),
                Vec::from_iter(&declared.inputs.relations),
                Vec::from_iter(&declared.inputs.functions),
            );
        }
        for job in jobs() {
            let own: BTreeSet<&str> = MaterializedTable::names(&job.graph).collect();
            let plan = job.update.as_ref().and_then(|update| update.plan.as_ref());
            let added = plan.into_iter().flat_map(|plan| MaterializedTable::lineages(&plan.new.graph));
            for (name, lineage) in
                MaterializedTable::lineages(&job.graph).chain(added.filter(|(name, _)| !own.contains(name)))
            {
                // A table that is still being created cannot be dropped with its inputs.
                let table =
                    if own.contains(name) { CatalogueObject::Materialized(name.to_owned()) } else { job.as_object() };
                add(table, Vec::from_iter(&lineage.inputs), Vec::from_iter(&lineage.functions));
            }
        }
        for (job, changelog) in self.table_readers(namespace).filter(|(job, _)| job.graph.options.table_group.is_none())
        {
            for output in outputs_after(&job.graph, &changelog) {
                graph.add(
                    &output.unwrap_or_else(|| job.as_object()),
                    CatalogueObject::Materialized(changelog.table.clone()),
                );
            }
        }
        graph
    }

    /// Returns the names of a job's tables that were planned with an earlier version of a table, view or function.
    pub fn outdated_tables(&self, job: &JobRecord) -> Vec<String> {
        let declarations: Vec<&Declaration> = self.declarations(&job.namespace).collect();
        let tables = MaterializedTable::lineages(&job.graph);
        let outdated = tables.filter(|(_, lineage)| lineage.digest != lineage.digest_in(declarations.iter().copied()));
        outdated.map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the declarations of a namespace.
    pub fn declarations<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Declaration> {
        self.declared.iter().filter(move |(own, _)| *own == namespace).map(|(_, record)| &record.declaration)
    }

    /// Groups materialized tables by their jobs. A job precedes those whose tables it reads.
    pub fn jobs_of_tables<'a>(
        &self,
        namespace: &str,
        tables: impl Iterator<Item = &'a str>,
    ) -> Vec<(&JobRecord, Vec<String>)> {
        let mut waiting: Vec<(&JobRecord, Vec<String>)> = Vec::new();
        for (job, table) in tables.filter_map(|table| Some((self.job_of_table(namespace, table)?, table.to_owned()))) {
            match waiting.iter_mut().find(|(known, _)| known.id == job.id) {
                Some((_, own)) => own.push(table),
                None => waiting.push((job, vec![table])),
            }
        }
        let reads = |reader: &JobRecord, job: &JobRecord| {
            TableChangelog::all(&reader.graph)
                .any(|(read, _)| MaterializedTable::names(&job.graph).any(|name| name == read.table))
        };
        let mut ordered = Vec::new();
        while !waiting.is_empty() {
            let unread = waiting.iter().position(|(job, _)| !waiting.iter().any(|(reader, _)| reads(reader, job)));
            ordered.push(waiting.remove(unread.unwrap_or(0)));
        }
        ordered
    }
}

impl JobRecord {
    fn as_object(&self) -> CatalogueObject {
        CatalogueObject::Job(self.id.clone(), self.name.clone())
    }
}

/// Returns the outputs that are computed from a changelog: each a materialized table, or `None` for any other sink.
fn outputs_after(graph: &JobGraph, changelog: &TableChangelog) -> Vec<Option<CatalogueObject>> {
    let is_read = |(_, connector): (&str, _)| TableChangelog::table_of(connector) == Some(changelog.table.as_str());
    let readers = graph.operators.iter().filter(|operator| operator.spec.table().is_some_and(is_read));
    let sinks = readers.flat_map(|reader| graph.downstream(reader.id)).filter_map(|operator| match &operator.spec {
        OperatorSpec::Sink(sink) => Some(sink),
        _ => None,
    });
    let output = |sink: &SinkSpec| {
        sink.connector.kind.descriptor().is_materialized.then(|| CatalogueObject::Materialized(sink.table.clone()))
    };
    sinks.map(output).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(name: &str) -> CatalogueObject {
        match name {
            "orders" | "other" => CatalogueObject::Declared(ObjectKind::Table, name.to_owned()),
            "large" | "loose" => CatalogueObject::Declared(ObjectKind::View, name.to_owned()),
            "export" => CatalogueObject::Job(JobId::new("1").unwrap(), name.to_owned()),
            _ => CatalogueObject::Materialized(name.to_owned()),
        }
    }

    fn dropped(names: &[&str], cascades: bool) -> Result<Vec<CatalogueObject>> {
        let mut graph = Dependencies::default();
        let edges = [
            ("large", "orders"),
            ("left", "large"),
            ("top", "left"),
            ("top", "large"),
            ("loose", "other"),
            ("export", "sent"),
        ];
        edges.into_iter().for_each(|(dependant, input)| graph.add(&object(dependant), object(input)));
        graph.dropped(&Vec::from_iter(names.iter().copied().map(object)), cascades)
    }

    #[test]
    fn dependants_are_dropped_before_their_inputs() {
        assert_eq!(dropped(&["orders"], true).unwrap(), ["top", "left", "large", "orders"].map(object));
        assert_eq!(dropped(&["left", "top"], false).unwrap(), ["top", "left"].map(object));
        assert_eq!(dropped(&["other"], true).unwrap(), ["loose", "other"].map(object));
    }

    #[test]
    fn only_materialized_tables_and_jobs_protect_their_inputs() {
        assert_eq!(dropped(&["other"], false).unwrap(), [object("other")]);
        let error = dropped(&["large"], false).unwrap_err();
        assert_eq!(error.message, "cannot drop view large because other objects depend on it");
        let detail = "materialized table left depends on view large\nmaterialized table top depends on view large";
        assert_eq!(error.detail.unwrap(), detail);
        assert_eq!(
            dropped(&["sent"], true).unwrap_err().detail.unwrap(),
            "job 1 (export) depends on materialized table sent"
        );
    }
}
