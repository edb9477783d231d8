//! The naive computation that window aggregates are compared with.

use super::*;

/// An upper bound for the length of a slice of the generated windows.
const SLICE_MAX: i64 = 40;

/// The naive computation: every window keeps its rows.
pub(super) struct Oracle {
    window: WindowSpec,
    pub(super) former_windows: Vec<FormerWindow>,
    keys: Vec<usize>,
    watermark: i64,
    /// The rows of open windows, by start, end and key.
    pub(super) open: BTreeMap<(i64, i64, Vec<String>), Vec<Row>>,
}

impl Oracle {
    pub(super) fn new(window: WindowSpec, keys: &[usize]) -> Self {
        Self { window, former_windows: Vec::new(), keys: keys.to_vec(), watermark: i64::MIN, open: BTreeMap::new() }
    }

    /// Changes the windows as an update would, and returns whether that is possible.
    pub(super) fn change(&mut self, window: WindowSpec) -> bool {
        if window.slices_ms().is_some() || self.window.slices_ms().is_some() {
            let Some(until_ms) = self.next_cut(window) else { return false };
            self.former_windows.push(FormerWindow { window: self.window, until_ms });
            self.open.retain(|(_, end, _), _| *end <= until_ms);
        }
        self.window = window;
        true
    }

    /// Returns a time at which the longest windows of both definitions end, and after which no new window has a known row.
    fn next_cut(&self, window: WindowSpec) -> Option<i64> {
        let rows = self.open.values().flatten().map(|row| row.ts);
        let seen = rows
            .chain(self.former_windows.iter().map(|former| former.until_ms))
            .fold(self.watermark.max(-70), i64::max);
        let ends_at = |window, time: i64| {
            let windows = Self::windows_in(window, time - 1);
            let longest = windows.iter().map(|(start, end)| end - start).max();
            windows.iter().any(|(start, end)| *end == time && Some(end - start) == longest)
        };
        let is_new = |time: i64| Self::windows_in(window, time).iter().all(|(start, _)| *start > seen + SLICE_MAX);
        window.slices_ms().and(self.window.slices_ms())?;
        (seen..seen + 1000).find(|time| ends_at(window, *time) && ends_at(self.window, *time) && is_new(*time))
    }

    /// Returns the windows that contain `ts`.
    pub(super) fn windows_of(&self, ts: i64) -> Vec<(i64, i64)> {
        let mut windows = Vec::new();
        let mut after = i64::MIN;
        let current = FormerWindow { window: self.window, until_ms: i64::MAX };
        for FormerWindow { window, until_ms } in self.former_windows.iter().copied().chain([current]) {
            windows
                .extend(Self::windows_in(window, ts).into_iter().filter(|(_, end)| after < *end && *end <= until_ms));
            after = until_ms;
        }
        windows
    }

    /// Returns the windows of one definition that contain `ts`, by trying every start.
    fn windows_in(window: WindowSpec, ts: i64) -> Vec<(i64, i64)> {
        let every = |size: i64, distance: i64, offset: i64| {
            let starts = (ts - size + 1..=ts).filter(move |start| (start - offset) % distance == 0);
            starts.map(move |start| (start, start + size)).collect::<Vec<_>>()
        };
        match window {
            WindowSpec::Tumble { size_ms, offset_ms } => every(size_ms, size_ms, offset_ms),
            WindowSpec::Hop { size_ms, slide_ms, offset_ms } => every(size_ms, slide_ms, offset_ms),
            WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
                let (start, last) = every(size_ms, size_ms, offset_ms)[0];
                let ends = (1..).map(|steps| start + steps * step_ms).take_while(|end| *end <= last);
                ends.filter(|end| ts < *end).map(|end| (start, end)).collect()
            }
            WindowSpec::Session { gap_ms } => vec![(ts, ts + gap_ms)],
        }
    }

    /// Adds a row and returns whether it is late.
    pub(super) fn add(&mut self, row: &Row) -> bool {
        let key: Vec<String> = self
            .keys
            .iter()
            .map(|&key| match key {
                NAME => row.name.clone().unwrap_or("NULL".to_owned()),
                CITY => row.city.to_string(),
                other => panic!("{other} is no key"),
            })
            .collect();
        if matches!(self.window, WindowSpec::Session { .. }) {
            return self.add_to_session(row, key);
        }
        let open = self.windows_of(row.ts).into_iter().filter(|(_, end)| end - 1 > self.watermark).collect::<Vec<_>>();
        for (start, end) in &open {
            self.open.entry((*start, *end, key.clone())).or_default().push(row.clone());
        }
        open.is_empty()
    }

    /// Merges the row's session with all open sessions of its key that it overlaps or touches.
    pub(super) fn add_to_session(&mut self, row: &Row, key: Vec<String>) -> bool {
        let (mut start, mut end) = self.windows_of(row.ts)[0];
        let touched = |(other_start, other_end, other): &&(i64, i64, Vec<String>)| {
            *other == key && *other_start <= end && start <= *other_end
        };
        let joined: Vec<_> = self.open.keys().filter(touched).cloned().collect();
        let mut rows = vec![row.clone()];
        for at in joined {
            (start, end) = (start.min(at.0), end.max(at.1));
            rows.extend(self.open.remove(&at).unwrap());
        }
        let late = end <= self.watermark;
        if !late {
            self.open.insert((start, end, key), rows);
        }
        late
    }

    pub(super) fn advance(&mut self, watermark: i64) -> Vec<Vec<String>> {
        self.watermark = watermark;
        // A row exactly at a session's end can still extend it.
        let last = if matches!(self.window, WindowSpec::Session { .. }) { 0 } else { 1 };
        let due: Vec<_> = self.open.keys().filter(|(_, end, _)| end - last <= watermark).cloned().collect();
        due.into_iter().map(|at| self.result(&at)).collect()
    }

    pub(super) fn result(&mut self, at: &(i64, i64, Vec<String>)) -> Vec<String> {
        let rows = self.open.remove(at).unwrap();
        let (start, end, key) = at;
        let mut result = key.clone();
        result.extend(aggregates().iter().map(|(spec, _)| aggregate(spec, &rows)));
        result.extend([*start, *end, end - 1].map(time_text));
        result
    }
}

pub(super) fn time_text(ms: i64) -> String {
    let array = TimestampMillisecondArray::from(vec![ms]);
    ArrayFormatter::try_new(&array, &FormatOptions::default()).unwrap().value(0).to_string()
}

pub(super) fn decimal_text(unscaled: i128, scale: usize) -> String {
    let digits = format!("{:0>width$}", unscaled.abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{}{whole}.{fraction}", if unscaled < 0 { "-" } else { "" })
}

/// Divides, rounding half away from zero.
pub(super) fn divide_rounded(a: i128, b: i128) -> i128 {
    let doubled = 2 * a.abs() + b;
    (doubled / (2 * b)) * a.signum()
}

pub(super) fn float_text(value: f64) -> String {
    let array = Float64Array::from(vec![value]);
    ArrayFormatter::try_new(&array, &FormatOptions::default()).unwrap().value(0).to_string()
}

/// Computes the variance or standard deviation of integers from their pairwise distances.
pub(super) fn spread(ints: &[i32], sample: bool, root: bool) -> String {
    let count = ints.len() as i128;
    let less = i128::from(sample);
    if count <= less {
        return "NULL".to_owned();
    }
    let pairs = ints.iter().enumerate().flat_map(|(index, a)| ints[..index].iter().map(move |b| (a, b)));
    let distances = pairs.map(|(a, b)| (i128::from(*a) - i128::from(*b)).pow(2)).sum::<i128>();
    let variance = distances / (count * (count - less));
    let deviation = (0..64).rev().fold(0i128, |found, bit| {
        let tried = found | 1 << bit;
        if tried * tried <= variance { tried } else { found }
    });
    (if root { deviation } else { variance } as i32).to_string()
}

/// One aggregate over the rows of a group, as SQL defines it.
pub(super) fn aggregate(spec: &AggregateSpec, rows: &[Row]) -> String {
    use AggregateFunction::{Avg, Count, Max, Min, StddevSamp, Sum, VarPop};
    let passes = |row: &&Row| match spec.filter {
        None => true,
        Some(FLAG) => row.flag == Some(true),
        Some(_) => row.id % 2 == 0,
    };
    let rows: Vec<&Row> = rows.iter().filter(passes).collect();
    let null = || "NULL".to_owned();
    let text = |value: Option<String>| value.unwrap_or_else(null);
    pub(super) fn unique<T: Ord>(values: impl Iterator<Item = T>, distinct: bool) -> Vec<T> {
        let mut values: Vec<T> = values.collect();
        if distinct {
            values = BTreeSet::from_iter(values).into_iter().collect();
        }
        values
    }
    let ints = unique(rows.iter().filter_map(|row| row.int), spec.distinct);
    let decs = unique(rows.iter().filter_map(|row| row.dec), spec.distinct);
    let texts = unique(rows.iter().filter_map(|row| row.text.clone()), spec.distinct);
    // Floats are small whole numbers here.
    let floats = unique(rows.iter().map(|row| row.float as i64), spec.distinct);
    let float_sum = floats.iter().sum::<i64>() as f64;
    match (spec.function, spec.argument) {
        (Count, None) => rows.len().to_string(),
        (Count, Some(INT)) => ints.len().to_string(),
        (Count, Some(TEXT)) => texts.len().to_string(),
        (Sum | Avg, Some(INT)) if ints.is_empty() => null(),
        (Sum, Some(INT)) => ints.iter().fold(0i32, |sum, int| sum.wrapping_add(*int)).to_string(),
        (Avg, Some(INT)) => (ints.iter().map(|&int| i64::from(int)).sum::<i64>() / ints.len() as i64).to_string(),
        (Sum, Some(BIG)) if rows.is_empty() => null(),
        (Sum, Some(BIG)) => rows.iter().fold(0i64, |sum, row| sum.wrapping_add(row.big)).to_string(),
        (Sum | Avg, Some(DEC)) if decs.is_empty() => null(),
        (Sum, Some(DEC)) => decimal_text(decs.iter().sum(), 2),
        (Avg, Some(DEC)) => decimal_text(divide_rounded(decs.iter().sum::<i128>() * 10_000, decs.len() as i128), 6),
        (Max, Some(DEC)) => text(decs.iter().max().map(|&dec| decimal_text(dec, 2))),
        (Min, Some(TEXT)) => text(texts.iter().min().cloned()),
        (Max, Some(TEXT)) => text(texts.iter().max().cloned()),
        (Min, Some(TS)) => text(rows.iter().map(|row| row.ts).min().map(time_text)),
        (Max, Some(FLAG)) => text(rows.iter().filter_map(|row| row.flag).max().map(|flag| flag.to_string())),
        (Sum | Avg, Some(FLOAT)) if floats.is_empty() => null(),
        (Sum, Some(FLOAT)) => float_text(float_sum),
        (Avg, Some(FLOAT)) => float_text(float_sum / floats.len() as f64),
        (VarPop, Some(INT)) => spread(&ints, false, false),
        (StddevSamp, Some(INT)) => spread(&ints, true, true),
        other => panic!("{other:?} is not in the list"),
    }
}
