package weir.worker;

import java.util.ArrayList;
import java.util.List;
import java.util.function.IntFunction;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.table.functions.TableFunction;
import org.apache.flink.util.Collector;

/** The call of a scalar or table function. The result of a table function is an array of rows. */
final class EvalCall extends Call implements Collector<Object> {
    /** The function if it is a table function, and otherwise null. */
    private final TableFunction<Object> table;
    private final boolean emitsSingleValues;
    private final List<Object> collected = new ArrayList<>();

    @SuppressWarnings("unchecked")
    EvalCall(Signature signature, WireType resultType, Channel channel) {
        super(signature, resultType, channel);
        table = signature.function() instanceof TableFunction ? (TableFunction<Object>) signature.function() : null;
        emitsSingleValues = signature.emitsSingleValues();
        if (table != null) {
            table.setCollector(this);
        }
    }

    @Override
    void apply(JsonNode header, ColumnReader request, ColumnWriter response) throws Throwable {
        IntFunction<?>[] columns = readArguments(request);
        Object[] arguments = new Object[columns.length];
        Object[] results = new Object[header.get("rows").asInt()];
        // A call that has thrown an exception may have emitted rows.
        collected.clear();
        for (int row = 0; row < results.length; row++) {
            fillArguments(columns, row, arguments);
            Object result = method.invoke(arguments);
            if (table != null) {
                results[row] = collected.toArray();
                collected.clear();
            } else {
                results[row] = resultConverter.fromResult(result);
            }
            channel.markProgress();
        }
        response.column(resultType, results);
    }

    /** Tells a table function that its input has ended, and writes the rows that it emits. */
    void finish(ColumnWriter response) throws Exception {
        collected.clear();
        table.finish();
        response.column(resultType, new Object[] {collected.toArray()});
    }

    /** Receives a row of a table function. As in Flink, a null row is skipped, but a null single value is not. */
    @Override
    public void collect(Object result) {
        Object value = resultConverter.fromResult(result);
        if (emitsSingleValues) {
            collected.add(new Object[] {value});
        } else if (value != null) {
            collected.add(value);
        }
    }

    @Override
    public void close() {
        collected.clear();
    }
}
