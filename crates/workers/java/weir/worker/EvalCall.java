package weir.worker;

import java.util.ArrayList;
import java.util.List;
import java.util.function.IntFunction;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.table.functions.TableFunction;
import org.apache.flink.util.Collector;

/** The call of a scalar or table function. The result of a table function is an array of rows. */
final class EvalCall extends Call implements Collector<Object> {
    private final boolean isTable;
    private final boolean emitsSingleValues;
    private final List<Object> collected = new ArrayList<>();

    @SuppressWarnings("unchecked")
    EvalCall(Signature signature, WireType resultType, Channel channel) {
        super(signature, resultType, channel);
        isTable = signature.function() instanceof TableFunction;
        emitsSingleValues = signature.emitsSingleValues();
        if (isTable) {
            ((TableFunction<Object>) signature.function()).setCollector(this);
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
            if (isTable) {
                results[row] = collected.toArray();
                collected.clear();
            } else {
                results[row] = resultConverter.fromResult(result);
            }
            channel.markProgress();
        }
        response.column(resultType, results);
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
