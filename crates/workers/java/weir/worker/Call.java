package weir.worker;

import java.util.Arrays;
import java.util.List;
import java.util.function.IntFunction;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;

/** Applies an open function to the rows of requests. */
abstract class Call {
    protected final Invoker method;
    protected final ValueConverter resultConverter;
    protected final WireType resultType;
    protected final Channel channel;
    private final List<WireType> argumentTypes;
    private final ValueConverter[] argumentConverters;

    Call(Signature signature, WireType resultType, Channel channel) {
        this.resultType = resultType;
        this.channel = channel;
        method = signature.rowMethod();
        resultConverter = new ValueConverter(signature.result());
        argumentTypes = signature.given();
        argumentConverters = signature.parameters().stream().map(ValueConverter::new).toArray(ValueConverter[]::new);
    }

    abstract void apply(JsonNode header, ColumnReader request, ColumnWriter response) throws Throwable;

    protected final IntFunction<?>[] readArguments(ColumnReader request) {
        IntFunction<?>[] columns = new IntFunction<?>[argumentTypes.size()];
        Arrays.setAll(columns, index -> request.column(argumentTypes.get(index)));
        return columns;
    }

    /** Stores the arguments of a row at the end of {@code arguments}. */
    protected final void fillArguments(IntFunction<?>[] columns, int row, Object[] arguments) {
        int first = arguments.length - columns.length;
        for (int index = 0; index < columns.length; index++) {
            arguments[first + index] = argumentConverters[index].toArgument(columns[index].apply(row));
        }
    }
}
