"""Tests how the changes of a query become its result, with prepared events."""

import base64
import tracemalloc

import pyarrow

import weir


def counting(counts, is_endless):
    """Yields the events of a COUNT(*) that starts at 0 and is updated to each count of each batch."""
    yield {"type": "job", "has_changes": True, "is_endless": is_endless, "volatile_columns": []}
    yield arrow_event([0], ["+I"])
    for batch in counts:
        yield arrow_event([n for count in batch for n in (count - 1, count)], ["-U", "+U"] * len(batch))
    yield {"type": "done", "truncated": False, "objects": []}


def arrow_event(values, changes):
    table = pyarrow.table({"n": values})
    sink = pyarrow.BufferOutputStream()
    with pyarrow.ipc.new_stream(sink, table.schema) as writer:
        writer.write_table(table)
    return {"type": "arrow", "data": base64.b64encode(sink.getvalue()), "changes": changes}


def read(events, max_rows):
    result = weir.Result(events, max_rows, lambda done: None)
    return result.to_arrow()["n"].to_pylist(), result.truncated


def test_the_row_limit_of_a_bounded_query_applies_to_its_final_rows():
    assert read(counting([[1, 2], [3]], is_endless=False), 2) == ([3], False)
    assert read(counting([[1, 2], [3]], is_endless=False), 0) == ([], True)


def test_the_row_limit_of_an_unbounded_query_does_not_split_an_update():
    for max_rows, count in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (6, 2)]:
        assert read(counting([[1, 2], [3]], is_endless=True), max_rows) == ([count], True)


def test_memory_does_not_grow_with_the_number_of_changes():
    batches = (range(start, start + 100) for start in range(1, 20_000, 100))
    read(counting([], is_endless=False), None)
    tracemalloc.start()
    try:
        assert read(counting(batches, is_endless=False), None) == ([20_000], False)
        assert tracemalloc.get_traced_memory()[1] < 300_000
    finally:
        tracemalloc.stop()
