package weir.worker;

import java.io.IOException;
import java.util.List;
import java.util.function.IntFunction;
import org.apache.flink.api.common.typeutils.TypeSerializer;
import org.apache.flink.core.memory.DataInputDeserializer;
import org.apache.flink.core.memory.DataOutputSerializer;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.table.functions.AggregateFunction;
import org.apache.flink.table.runtime.typeutils.ExternalSerializer;
import org.apache.flink.table.types.logical.LogicalType;
import org.apache.flink.table.types.logical.utils.LogicalTypeChecks;

/**
 * The call of an aggregate function.
 *
 * <p>A stored accumulator consists of a hash of its type's structure, and of the output of Flink's serialiser. That
 * output does not describe itself, so without the hash a changed class would silently misread a snapshot.
 */
final class AggregateCall extends Call {
    private static final WireType STORED_TYPE = WireType.plain(WireType.Name.BYTES);

    private final AggregateFunction<Object, Object> function;
    /** The method for retractions, or null. The server sends none in that case. */
    private final Invoker retract;
    private final TypeSerializer<Object> serializer;
    private final int layoutHash;
    private final DataOutputSerializer output = new DataOutputSerializer(256);

    @SuppressWarnings("unchecked")
    AggregateCall(Signature signature, WireType resultType, Channel channel) {
        super(signature, resultType, channel);
        function = (AggregateFunction<Object, Object>) signature.function();
        retract = signature.findMethod("retract").orElse(null);
        serializer = ExternalSerializer.of(signature.accumulator());
        layoutHash = layout(signature.accumulator().getLogicalType()).hashCode();
    }

    @Override
    void apply(JsonNode header, ColumnReader request, ColumnWriter response) throws Throwable {
        IntFunction<Object> stored = request.column(STORED_TYPE);
        IntFunction<Object> groups = request.column(WireType.plain(WireType.Name.INT));
        IntFunction<Object> retractions = request.column(WireType.plain(WireType.Name.BOOLEAN));
        IntFunction<?>[] columns = readArguments(request);

        Object[] accumulators = new Object[header.get("groups").asInt()];
        for (int group = 0; group < accumulators.length; group++) {
            byte[] bytes = (byte[]) stored.apply(group);
            accumulators[group] = bytes == null ? function.createAccumulator() : deserialize(bytes);
            channel.markProgress();
        }
        Object[] arguments = new Object[columns.length + 1];
        int rows = header.get("rows").asInt();
        for (int row = 0; row < rows; row++) {
            arguments[0] = accumulators[(Integer) groups.apply(row)];
            fillArguments(columns, row, arguments);
            ((Boolean) retractions.apply(row) ? retract : method).invoke(arguments);
            channel.markProgress();
        }
        boolean needsValues = header.get("needs_values").asBoolean();
        Object[] values = new Object[accumulators.length];
        Object[] serialized = new Object[accumulators.length];
        for (int group = 0; group < accumulators.length; group++) {
            values[group] = needsValues ? resultConverter.fromResult(function.getValue(accumulators[group])) : null;
            serialized[group] = serialize(accumulators[group]);
            channel.markProgress();
        }
        response.column(STORED_TYPE, serialized);
        response.column(resultType, values);
    }

    private byte[] serialize(Object accumulator) throws IOException {
        output.clear();
        output.writeInt(layoutHash);
        serializer.serialize(accumulator, output);
        return output.getCopyOfBuffer();
    }

    private Object deserialize(byte[] bytes) throws IOException {
        DataInputDeserializer input = new DataInputDeserializer(bytes);
        if (bytes.length < Integer.BYTES || input.readInt() != layoutHash) {
            throw new UsageException("the type of its accumulator has changed since the snapshot was taken");
        }
        return serializer.deserialize(input);
    }

    /** Describes the parts of a type that determine its serialised form. Snapshots depend on this text. */
    private static String layout(LogicalType type) {
        String parameters = switch (type.getTypeRoot()) {
            case DECIMAL -> LogicalTypeChecks.getPrecision(type) + "," + LogicalTypeChecks.getScale(type);
            case TIMESTAMP_WITHOUT_TIME_ZONE, TIMESTAMP_WITH_LOCAL_TIME_ZONE ->
                Integer.toString(LogicalTypeChecks.getPrecision(type));
            case ROW, STRUCTURED_TYPE -> String.join(",", LogicalTypeChecks.getFieldNames(type));
            case RAW -> type.getDefaultConversion().getName();
            default -> "";
        };
        List<String> children = type.getChildren().stream().map(AggregateCall::layout).toList();
        return type.getTypeRoot().name() + "(" + parameters + ")<" + String.join(",", children) + ">";
    }
}
