//! Assigns rows to the partitions of a table, and computes when each partition is complete.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, StringArray, UInt32Array};
use arrow::compute::{SortColumn, cast, lexsort_to_indices, partition, take, take_record_batch};
use arrow::datatypes::UInt8Type;
use arrow_schema::{ArrowError, DataType, TimeUnit};
use weir_connector_control::filesystem::partition_names::{DEFAULT_NAME, push_directory};
use weir_connector_kinds::filesystem::success_file;
use weir_dataflow::element::Batch;
use weir_functions::pattern::Pattern;
use weir_functions::time::{instant, parse_timestamp, zone};
use weir_types::graph::{ConnectorSpec, SinkSpec};
use weir_types::partition::parse_key;
use weir_types::{Error, Result};

/// A batch with more than this many runs of same-partition rows is sorted by partition first.
const RUNS_MAX: usize = 16;
/// The capacity of the partition cache, which is cleared when it is full.
const KNOWN_MAX: usize = 4096;

/// A partition directory of a table.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Partition {
    /// The table-relative path, such as `dt=2026-01-01/hm=00%3A05`. Empty for an unpartitioned table.
    pub(super) path: String,
    /// The time at which the partition is complete, or `None` without a commit policy. With the `process-time` trigger,
    /// this is only the delay.
    pub(super) due_ms: Option<i64>,
}

/// A partitioner that routes rows by the table's ordered partition columns.
pub(super) struct Partitions {
    columns: Vec<(usize, String)>,
    default_name: String,
    completion: Option<Completion>,
    known: HashMap<String, Arc<Partition>>,
}

/// The partition-commit policy, which decides when a partition is complete.
#[derive(Clone, Debug)]
pub(super) struct Completion {
    pub(super) delay_ms: i64,
    /// The extractor of a partition's time from its name, or `None` to use processing time.
    time: Option<Extractor>,
    /// The name of the success file.
    pub(super) mark: String,
}

#[derive(Clone, Debug)]
struct Extractor {
    pattern: Option<String>,
    formatter: Option<Pattern>,
    zone: String,
}

fn failed(error: ArrowError) -> Error {
    Error::internal("could not assign rows to partitions").with_detail(error.to_string())
}

impl Completion {
    /// Reads the policy from the table's options. Returns `None` if none is configured.
    pub(super) fn of(spec: &ConnectorSpec) -> Result<Option<Self>> {
        let Some(mark) = success_file(spec) else { return Ok(None) };
        if !mark.starts_with(['_', '.']) || mark.contains('/') {
            return Err(Error::invalid(format!("option 'sink.partition-commit.success-file.name' cannot be '{mark}'"))
                .with_hint("Use a name that starts with '_' or '.', so that it is not read as a data file."));
        }
        let delay_ms = i64::try_from(spec.duration_ms("sink.partition-commit.delay", 0)?).unwrap_or(i64::MAX);
        let by_partition = spec.text("sink.partition-commit.trigger") == Some("partition-time");
        let time = by_partition.then(|| Extractor::of(spec)).transpose()?;
        Ok(Some(Self { delay_ms, time, mark: mark.to_owned() }))
    }

    /// Returns whether the trigger is `partition-time`, which follows event time.
    pub(super) fn is_by_event_time(&self) -> bool {
        self.time.is_some()
    }
}

impl Extractor {
    fn of(spec: &ConnectorSpec) -> Result<Self> {
        let formatter = spec.text("partition.time-extractor.timestamp-formatter").map(Pattern::to_read).transpose();
        let formatter = formatter.map_err(|error| {
            Error::invalid("option 'partition.time-extractor.timestamp-formatter' is not a valid timestamp pattern")
                .with_detail(error.to_string())
        })?;
        let name = spec.text("sink.partition-commit.watermark-time-zone").unwrap_or("UTC");
        if zone(name).is_none() {
            return Err(Error::invalid(format!("unknown time zone '{name}'"))
                .with_hint("Use an IANA name such as 'Europe/Berlin'."));
        }
        let pattern = spec.text("partition.time-extractor.timestamp-pattern").map(str::to_owned);
        Ok(Self { pattern, formatter, zone: name.to_owned() })
    }

    /// Returns a partition's start time in ms since the epoch.
    fn begins_ms(&self, values: &[(&str, &str)]) -> Result<i64> {
        let text = match &self.pattern {
            None => values.first().map_or("", |(_, value)| value).to_owned(),
            Some(pattern) => {
                let mut longest_first: Vec<_> = values.to_vec();
                longest_first.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
                longest_first
                    .iter()
                    .fold(pattern.clone(), |text, (name, value)| text.replace(&format!("${name}"), value))
            }
        };
        let parsed = match &self.formatter {
            Some(formatter) => formatter.parse(&text),
            None => parse_timestamp(&text),
        };
        let instant = parsed.zip(zone(&self.zone)).and_then(|(parsed, zone)| instant(parsed, zone));
        instant.and_then(|instant| instant.to_unit(TimeUnit::Millisecond)).ok_or_else(|| {
            Error::invalid(format!("partition time '{text}' is not a valid timestamp")).with_hint(
                "Set 'partition.time-extractor.timestamp-pattern' to a template such as '$dt $hm:00', and \
                 'partition.time-extractor.timestamp-formatter' to its format.",
            )
        })
    }
}

impl Partitions {
    /// Creates the partitioner of a table. An unpartitioned table has a single partition, which is its directory.
    pub(super) fn of(spec: &SinkSpec) -> Result<Self> {
        let columns = spec.metadata.iter().filter_map(|(column, key)| {
            let (place, name) = parse_key(key)?;
            Some((place, (*column, name.to_owned())))
        });
        let columns = columns.collect::<std::collections::BTreeMap<_, _>>().into_values().collect();
        let default_name = spec.connector.text("partition.default-name").unwrap_or(DEFAULT_NAME).to_owned();
        let completion = Completion::of(&spec.connector)?;
        Ok(Self { columns, default_name, completion, known: HashMap::new() })
    }

    /// Returns the partition-commit policy, if the table is partitioned and has one.
    pub(super) fn completion(&self) -> Option<&Completion> {
        self.completion.as_ref().filter(|_| !self.columns.is_empty())
    }

    /// Splits a batch by partition, preserving the row order within each partition.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a required partition time cannot be extracted from the partition's name.
    pub(super) fn divide(&mut self, batch: &Batch) -> Result<Vec<(Arc<Partition>, Batch)>> {
        if self.columns.is_empty() {
            return Ok(vec![(self.partition(&[])?, batch.clone())]);
        }
        let mut names = self.names(batch)?;
        let mut batch = batch.clone();
        let mut runs = partition(&names).map_err(failed)?.ranges();
        if runs.len() > RUNS_MAX {
            let order = self.order(&names, batch.len())?;
            names = names.iter().map(|column| take(column, &order, None)).collect::<Result<_, _>>().map_err(failed)?;
            batch = gather(&batch, &order)?;
            runs = partition(&names).map_err(failed)?.ranges();
        }
        let names: Vec<&StringArray> = names.iter().map(|column| column.as_string::<i32>()).collect();
        let divided = runs.into_iter().map(|run| {
            let values: Vec<&str> = names.iter().map(|column| column.value(run.start)).collect();
            Ok((self.partition(&values)?, batch.slice(run.start, run.len())))
        });
        divided.collect()
    }

    /// Casts the partition columns to strings, replacing NULL and empty values with the default partition name.
    fn names(&self, batch: &Batch) -> Result<Vec<ArrayRef>> {
        let column = |(column, _): &(usize, String)| -> Result<ArrayRef> {
            let texts = cast(batch.rows.column(*column), &DataType::Utf8).map_err(failed)?;
            let texts = texts.as_string::<i32>();
            if texts.iter().all(|text| text.is_some_and(|text| !text.is_empty())) {
                return Ok(Arc::new(texts.clone()));
            }
            let named = texts.iter().map(|text| text.filter(|text| !text.is_empty()).unwrap_or(&self.default_name));
            Ok(Arc::new(StringArray::from_iter_values(named)))
        };
        self.columns.iter().map(column).collect()
    }

    /// Returns the row indices, stably sorted by partition.
    fn order(&self, names: &[ArrayRef], rows: usize) -> Result<UInt32Array> {
        let numbers: ArrayRef = Arc::new(UInt32Array::from_iter_values(0..rows as u32));
        let columns =
            names.iter().chain([&numbers]).map(|values| SortColumn { values: Arc::clone(values), options: None });
        lexsort_to_indices(&columns.collect::<Vec<_>>(), None).map_err(failed)
    }

    fn partition(&mut self, values: &[&str]) -> Result<Arc<Partition>> {
        let mut path = String::new();
        for ((_, name), value) in self.columns.iter().zip(values) {
            if !path.is_empty() {
                path.push('/');
            }
            push_directory(name, value, &mut path);
        }
        if let Some(known) = self.known.get(&path) {
            return Ok(Arc::clone(known));
        }
        let due_ms = match self.completion() {
            None => None,
            Some(Completion { delay_ms, time: None, .. }) => Some(*delay_ms),
            Some(Completion { delay_ms, time: Some(time), .. }) => {
                let named: Vec<_> =
                    self.columns.iter().map(|(_, name)| name.as_str()).zip(values.iter().copied()).collect();
                Some(time.begins_ms(&named)?.saturating_add(*delay_ms))
            }
        };
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        let partition = Arc::new(Partition { path: path.clone(), due_ms });
        self.known.insert(path, Arc::clone(&partition));
        Ok(partition)
    }
}

fn gather(batch: &Batch, order: &UInt32Array) -> Result<Batch> {
    let ops = batch.ops_array().map(|ops| take(&ops, order, None)).transpose().map_err(failed)?;
    let ops = ops.map(|ops| ops.as_primitive::<UInt8Type>().values().clone());
    Ok(Batch { rows: take_record_batch(&batch.rows, order).map_err(failed)?, ops })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use arrow::array::{Int32Array, RecordBatch};
    use weir_connector_kinds::filesystem::KIND;
    use weir_types::partition::key;

    use super::*;

    fn spec(options: &[(&str, &str)]) -> SinkSpec {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        SinkSpec {
            table: "t".to_owned(),
            connector: ConnectorSpec { kind: KIND, options },
            // The partition keys are not in column order.
            metadata: BTreeMap::from([(0, key(1, "hm")), (2, key(0, "dt"))]),
            primary_key: Vec::new(),
            ignores_update_before: false,
            lineage: Default::default(),
        }
    }

    fn batch(rows: &[(Option<&str>, i32, i32)]) -> Batch {
        let hm: StringArray = rows.iter().map(|(hm, ..)| *hm).collect();
        let [n, dt] =
            [|row: &(_, i32, i32)| row.1, |row: &(_, i32, i32)| row.2].map(|of| rows.iter().map(of).collect());
        let (n, dt): (Int32Array, Int32Array) = (n, dt);
        let columns = [("hm", Arc::new(hm) as ArrayRef), ("n", Arc::new(n) as _), ("dt", Arc::new(dt) as _)];
        Batch::inserts(RecordBatch::try_from_iter(columns).unwrap())
    }

    fn divided(partitions: &mut Partitions, batch: &Batch) -> Vec<(String, Vec<i32>)> {
        let rows = |batch: &Batch| batch.rows["n"].as_primitive::<arrow::datatypes::Int32Type>().values().to_vec();
        let divided = partitions.divide(batch).unwrap();
        divided.iter().map(|(partition, batch)| (partition.path.clone(), rows(batch))).collect()
    }

    #[test]
    fn rows_go_to_the_directories_that_their_columns_name() {
        let mut partitions = Partitions::of(&spec(&[])).unwrap();
        let rows =
            [(Some("00:01"), 1, 7), (Some("00:01"), 2, 7), (None, 3, 7), (Some(""), 4, 7), (Some("00:01"), 5, 8)];
        let expected = [
            ("dt=7/hm=00%3A01".to_owned(), vec![1, 2]),
            ("dt=7/hm=__DEFAULT_PARTITION__".to_owned(), vec![3, 4]),
            ("dt=8/hm=00%3A01".to_owned(), vec![5]),
        ];
        assert_eq!(divided(&mut partitions, &batch(&rows)), expected);
        assert_eq!(partitions.completion().map(|_| ()), None);
    }

    #[test]
    fn rows_in_no_order_are_sorted_by_partition_and_keep_theirs_within() {
        let mut partitions = Partitions::of(&spec(&[])).unwrap();
        let rows: Vec<_> = (0..100).map(|n| (Some("x"), n, n % 3)).collect();
        let divided = divided(&mut partitions, &batch(&rows));
        let of = |day: i32| (format!("dt={day}/hm=x"), (0..100).filter(|n| n % 3 == day).collect::<Vec<i32>>());
        assert_eq!(divided, [of(0), of(1), of(2)]);
    }

    #[test]
    fn a_partition_is_due_by_the_time_in_its_name_or_by_the_clock() {
        let options = [
            ("sink.partition-commit.policy.kind", "success-file"),
            ("sink.partition-commit.trigger", "partition-time"),
            ("sink.partition-commit.delay", "1 min"),
            ("partition.time-extractor.timestamp-pattern", "2015-07-$dt $hm:00"),
        ];
        let mut partitions = Partitions::of(&spec(&options)).unwrap();
        assert_eq!(partitions.partition(&["15", "00:05"]).unwrap().due_ms, Some(1_436_918_400_000 + 6 * 60_000));
        let error = partitions.partition(&["40", "00:05"]).unwrap_err();
        assert_eq!(error.message, "partition time '2015-07-40 00:05:00' is not a valid timestamp");
        let by_formatter = [options[0], options[1], ("partition.time-extractor.timestamp-formatter", "yyyyMMdd")];
        let mut partitions = Partitions::of(&spec(&by_formatter)).unwrap();
        assert_eq!(partitions.partition(&["20150715", "x"]).unwrap().due_ms, Some(1_436_918_400_000));
        let mut partitions = Partitions::of(&spec(&[options[0], options[2]])).unwrap();
        assert_eq!(partitions.partition(&["x", "y"]).unwrap().due_ms, Some(60_000));
        assert!(Partitions::of(&spec(&[options[0], ("sink.partition-commit.success-file.name", "done")])).is_err());
    }
}
