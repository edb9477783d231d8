//! Tests of the operator tree: order of event time, steps, side outputs, names in errors.

use std::cell::RefCell;
use std::rc::Rc;

use futures::FutureExt;
use weir_operators::element::Element;
use weir_operators::operator::Frozen;
use weir_state::memory::Memory;
use weir_state::{RestoredRows, Since};
use weir_types::graph::Exchange;

use super::*;
use crate::fixtures::{barrier, batch, values};
use crate::runtime::channel::{ChannelReceiver, channel};
use crate::runtime::exchange::BatchLimits;

/// An operator that emits one batch per step at every watermark, and sends rows with a negative key to the side output.
struct Stepping {
    steps: usize,
    log: Rc<RefCell<Vec<String>>>,
    name: &'static str,
    fail: bool,
}

impl Operator for Stepping {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Ok(())
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        if self.fail {
            return Err(Error::invalid("division by zero"));
        }
        self.log.borrow_mut().push(format!("{} rows {:?}", self.name, values(&batch.rows)));
        let output = if values(&batch.rows)[0].0 < 0 { Output::Late } else { Output::Main };
        out.emit(output, batch)
    }

    fn advance(&mut self, watermark: Watermark, out: &mut dyn Collector) -> Result<Progress> {
        self.log.borrow_mut().push(format!("{} watermark {}", self.name, watermark.0));
        if self.steps == 0 {
            return Ok(Progress::Done);
        }
        self.steps -= 1;
        out.emit(Output::Main, batch(&[(self.steps as i64, watermark.0)]))?;
        Ok(if self.steps == 0 { Progress::Done } else { Progress::More })
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }

    fn state_bytes(&self) -> u64 {
        100
    }

    fn late_rows(&self) -> u64 {
        1
    }
}

struct Fixture {
    chain: OperatorChain,
    log: Rc<RefCell<Vec<String>>>,
    receivers: Vec<ChannelReceiver>,
    memory: Arc<MemoryBudget>,
}

/// `first → (main) second → (main) edge 0`, `first → (late) edge 1`.
fn fixture(steps: usize, fail_second: bool) -> Fixture {
    let log = Rc::new(RefCell::new(Vec::new()));
    let memory = MemoryBudget::unlimited();
    let mut outputs = Outputs::new(BatchLimits { rows: 1, ..BatchLimits::default() });
    let mut receivers = Vec::new();
    for _ in 0..2 {
        let (sender, receiver) = channel(1 << 20, MemoryBudget::unlimited());
        outputs.add(&Exchange::Forward, vec![sender]).unwrap();
        receivers.push(receiver);
    }
    let operator = |name, steps, fail| Stage::Operator(Box::new(Stepping { steps, log: Rc::clone(&log), name, fail }));
    let mut first = Node::new("first", Some("uid-1".to_owned()), operator("first", steps, false), &memory);
    let mut second = Node::new("second", None, operator("second", 0, fail_second), &memory);
    second.link(Output::Main, Link::Edge(0));
    first.link(Output::Main, Link::Node(Box::new(second)));
    first.link(Output::Late, Link::Edge(1));
    Fixture { chain: OperatorChain::new(first, outputs), log, receivers, memory }
}

impl Fixture {
    fn log(&self) -> Vec<String> {
        self.log.borrow_mut().drain(..).collect()
    }

    fn received(&mut self, edge: usize) -> Vec<String> {
        let receiver = &mut self.receivers[edge];
        let elements = std::iter::from_fn(|| receiver.recv().now_or_never().map(|element| element.unwrap()));
        let name = |element| match element {
            Element::Batch(batch) => format!("rows {:?}", values(&batch.rows)),
            Element::Watermark(watermark) => format!("watermark {}", watermark.0),
            element => format!("{element:?}"),
        };
        elements.map(name).collect()
    }
}

#[test]
fn a_watermark_reaches_the_next_operator_after_the_rows_that_it_fired() {
    let mut fixture = fixture(2, false);
    let now = Instant::now();
    assert_eq!(fixture.chain.advance(Watermark(5), now).unwrap(), Progress::More);
    assert_eq!(fixture.log(), ["first watermark 5", "second rows [(1, 5)]"]);
    assert_eq!(fixture.chain.advance(Watermark(5), now).unwrap(), Progress::Done);
    assert_eq!(fixture.log(), ["first watermark 5", "second rows [(0, 5)]", "second watermark 5"]);
    assert_eq!(fixture.received(0), ["rows [(1, 5)]", "rows [(0, 5)]", "watermark 5"]);
    assert_eq!(fixture.received(1), ["watermark 5"], "side outputs have event time too");
    assert_eq!(fixture.chain.watermark(), Watermark(5));
}

#[test]
fn rows_leave_through_the_output_that_they_were_emitted_to() {
    let mut fixture = fixture(0, false);
    let now = Instant::now();
    fixture.chain.process(0, batch(&[(1, 0)]), Watermark::MIN, now).unwrap();
    fixture.chain.process(0, batch(&[(-1, 0)]), Watermark::MIN, now).unwrap();
    assert_eq!(fixture.received(0), ["rows [(1, 0)]"]);
    assert_eq!(fixture.received(1), ["rows [(-1, 0)]"]);
    assert_eq!(fixture.chain.rows_out(), 2);
    assert_eq!(fixture.chain.totals(), ChainTotals { state_bytes: 200, late_rows: 2, ..ChainTotals::default() });
    assert_eq!(fixture.memory.used(), 200, "state is accounted for");
}

#[test]
fn an_error_names_the_operator_that_it_happened_in_and_no_other() {
    let mut fixture = fixture(0, true);
    let error = fixture.chain.process(0, batch(&[(1, 0)]), Watermark::MIN, Instant::now()).unwrap_err();
    assert_eq!(error.message, "operator second: division by zero");
}

#[test]
fn operators_with_a_uid_have_a_part_in_snapshots() {
    let mut fixture = fixture(0, false);
    fixture.chain.advance(Watermark(3), Instant::now()).unwrap();
    let frozen = fixture.chain.freeze(&barrier(1), Since::Start).unwrap();
    assert_eq!(frozen.iter().map(|f| (f.uid.as_str(), f.watermark)).collect::<Vec<_>>(), [("uid-1", Watermark(3))]);
}

/// An operator that emits its input twice in one step, or one row per step.
enum Repeating {
    Twice,
    Slowly(Vec<(i64, i64)>),
}

impl Operator for Repeating {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Ok(())
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        out.emit(Output::Main, batch.clone())?;
        out.emit(Output::Main, batch)
    }

    fn process_input(&mut self, _input: usize, batch: Batch, out: &mut dyn Collector) -> Result<Progress> {
        match self {
            Self::Twice => self.process(batch, out).map(|()| Progress::Done),
            Self::Slowly(left) => {
                assert!(left.is_empty(), "rows come only when those before them are through");
                left.extend(values(&batch.rows));
                self.resume(out)
            }
        }
    }

    fn resume(&mut self, out: &mut dyn Collector) -> Result<Progress> {
        let Self::Slowly(left) = self else { return Ok(Progress::Done) };
        out.emit(Output::Main, batch(&[left.remove(0)]))?;
        Ok(if left.is_empty() { Progress::Done } else { Progress::More })
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }
}

#[test]
fn an_operator_within_the_chain_emits_in_steps_and_event_time_waits_for_them() {
    let Fixture { chain: OperatorChain { outputs, .. }, log, receivers, memory } = fixture(0, false);
    let mut first = Node::new("first", None, Stage::Operator(Box::new(Repeating::Twice)), &memory);
    let slowly = Stage::Operator(Box::new(Repeating::Slowly(Vec::new())));
    let mut second = Node::new("second", None, slowly, &memory);
    second.link(Output::Main, Link::Edge(0));
    first.link(Output::Main, Link::Node(Box::new(second)));
    let mut fixture = Fixture { chain: OperatorChain::new(first, outputs), log, receivers, memory };
    let now = Instant::now();
    assert_eq!(fixture.chain.process(0, batch(&[(1, 0), (2, 0)]), Watermark::MIN, now).unwrap(), Progress::More);
    assert_eq!(fixture.received(0), ["rows [(1, 0)]"]);
    assert_eq!(fixture.chain.resume(now).unwrap(), Progress::More, "the same rows wait once more");
    assert_eq!(fixture.received(0), ["rows [(2, 0)]"]);
    let steps = std::iter::from_fn(|| Some(fixture.chain.advance(Watermark(5), now).unwrap()));
    assert_eq!(steps.take_while(|progress| *progress == Progress::More).count(), 2);
    assert_eq!(fixture.received(0), ["rows [(1, 0)]", "rows [(2, 0)]", "watermark 5"]);
}

/// An operator that needs this many steps to expire old state before it accepts rows.
struct Aged(usize);

impl Operator for Aged {
    fn restore(&mut self, _state: RestoredRows) -> Result<()> {
        Ok(())
    }

    fn expire_state(&mut self) -> Result<Progress> {
        self.0 = self.0.saturating_sub(1);
        Ok(if self.0 > 0 { Progress::More } else { Progress::Done })
    }

    fn process(&mut self, batch: Batch, out: &mut dyn Collector) -> Result<()> {
        assert_eq!(self.0, 0, "rows have come too early");
        out.emit(Output::Main, batch)
    }

    fn advance(&mut self, _watermark: Watermark, _out: &mut dyn Collector) -> Result<Progress> {
        Ok(Progress::Done)
    }

    fn freeze(&mut self, _since: Since, _memory: &Memory) -> Result<Frozen> {
        Ok(Frozen::default())
    }
}

#[test]
fn rows_wait_while_an_operator_expires_state_in_steps() {
    let Fixture { chain: OperatorChain { outputs, .. }, log, receivers, memory } = fixture(0, false);
    let mut aged = Node::new("aged", None, Stage::Operator(Box::new(Aged(3))), &memory);
    aged.link(Output::Main, Link::Edge(0));
    let mut fixture = Fixture { chain: OperatorChain::new(aged, outputs), log, receivers, memory };
    let now = Instant::now();
    assert_eq!(fixture.chain.process(0, batch(&[(1, 0)]), Watermark::MIN, now).unwrap(), Progress::More);
    assert_eq!(fixture.chain.resume(now).unwrap(), Progress::More);
    assert_eq!(fixture.received(0), Vec::<String>::new());
    assert_eq!(fixture.chain.resume(now).unwrap(), Progress::Done);
    assert_eq!(fixture.received(0), ["rows [(1, 0)]"]);
}
