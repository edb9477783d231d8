//! The reference entries of the table, group window, watermark and pattern recognition functions.

use super::{Category, function};

pub(super) const TABLES: Category = Category {
    title: "Table functions",
    input: None,
    functions: &[
        function(
            "CUMULATE(TABLE t, DESCRIPTOR(time), step, size [, offset])",
            "Assigns rows to windows that share a start and grow by `step` up to `size`.",
        )
        .see("windows.md#cumulating-windows"),
        function(
            "HOP(TABLE t, DESCRIPTOR(time), slide, size [, offset])",
            "Assigns rows to windows of a fixed size that start every `slide`.",
        )
        .see("windows.md#hopping-windows"),
        function(
            "SESSION(TABLE t [PARTITION BY key, …], DESCRIPTOR(time), gap)",
            "Assigns rows to windows that end when no row occurs for `gap`.",
        )
        .see("windows.md#session-windows"),
        function(
            "TUMBLE(TABLE t, DESCRIPTOR(time), size [, offset])",
            "Assigns rows to windows of a fixed size that do not overlap.",
        )
        .see("windows.md#tumbling-windows"),
        function("UNNEST(collection)", "Returns one row for each element of a collection.").see("queries.md#unnest"),
    ],
};

pub(super) const GROUP_WINDOWS: Category = Category {
    title: "Group window functions",
    input: None,
    functions: &[
        function("HOP_START(time, slide, size)", "Returns the inclusive start of a `GROUP BY HOP` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function("HOP_END(time, slide, size)", "Returns the exclusive end of a `GROUP BY HOP` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function("HOP_ROWTIME(time, slide, size)", "Returns the event-time attribute of a `GROUP BY HOP` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function(
            "HOP_PROCTIME(time, slide, size)",
            "Returns the processing-time attribute of a `GROUP BY HOP` window.",
        )
        .see("windows.md#group-window-functions-legacy-syntax"),
        function("SESSION_START(time, gap)", "Returns the inclusive start of a `GROUP BY SESSION` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function("SESSION_END(time, gap)", "Returns the exclusive end of a `GROUP BY SESSION` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function("SESSION_ROWTIME(time, gap)", "Returns the event-time attribute of a `GROUP BY SESSION` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function(
            "SESSION_PROCTIME(time, gap)",
            "Returns the processing-time attribute of a `GROUP BY SESSION` window.",
        )
        .see("windows.md#group-window-functions-legacy-syntax"),
        function("TUMBLE_START(time, size)", "Returns the inclusive start of a `GROUP BY TUMBLE` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function("TUMBLE_END(time, size)", "Returns the exclusive end of a `GROUP BY TUMBLE` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function("TUMBLE_ROWTIME(time, size)", "Returns the event-time attribute of a `GROUP BY TUMBLE` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
        function("TUMBLE_PROCTIME(time, size)", "Returns the processing-time attribute of a `GROUP BY TUMBLE` window.")
            .see("windows.md#group-window-functions-legacy-syntax"),
    ],
};

pub(super) const WATERMARKS: Category = Category {
    title: "Watermark functions",
    input: None,
    functions: &[
        function(
            "CURRENT_WATERMARK(time)",
            "Returns the watermark of an event-time column, or NULL before the first watermark.",
        )
        .see("time.md#current_watermark"),
        function(
            "SOURCE_WATERMARK()",
            "Accepted in a `WATERMARK` clause for compatibility with Flink. It does not make the column a time \
             attribute.",
        )
        .see("time.md#watermarks"),
    ],
};

pub(super) const PATTERNS: Category = Category {
    title: "Pattern recognition functions",
    input: None,
    functions: &[
        function(
            "FIRST(x [, offset])",
            "Returns the value in the first row that matched a pattern variable, or `offset` such rows later.",
        )
        .see("match-recognize.md#referring-to-rows"),
        function(
            "LAST(x [, offset])",
            "Returns the value in the last row that matched a pattern variable, or `offset` such rows earlier.",
        )
        .see("match-recognize.md#referring-to-rows"),
        function("MATCH_PROCTIME()", "Returns the processing time of a match.")
            .see("match-recognize.md#referring-to-rows"),
        function("MATCH_ROWTIME([time])", "Returns the event time of a match's last row.")
            .see("match-recognize.md#referring-to-rows"),
    ],
};
