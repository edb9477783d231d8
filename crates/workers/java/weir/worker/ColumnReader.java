package weir.worker;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.function.IntFunction;
import org.apache.flink.table.data.TimestampData;

/**
 * Reads the Arrow buffers of a request. A value is in the form that {@link ValueConverter} describes, and is decoded
 * when it is accessed.
 */
final class ColumnReader {
    private final ByteBuffer body;

    ColumnReader(ByteBuffer body) {
        this.body = body;
    }

    /** Returns the accessor of the next column. */
    IntFunction<Object> column(WireType type) {
        boolean hasNulls = body.getLong(body.position()) > 0;
        int validity = nextBuffer();
        IntFunction<Object> values = values(type);
        return hasNulls ? row -> bit(validity, row) ? values.apply(row) : null : values;
    }

    private IntFunction<Object> values(WireType type) {
        int start = type.name() == WireType.Name.NULL || type.name() == WireType.Name.ROW ? 0 : nextBuffer();
        int ticksPerMilli = type.ticksPerMilli();
        return switch (type.name()) {
            case NULL -> row -> null;
            case BOOLEAN -> row -> bit(start, row);
            case TINYINT -> row -> body.get(start + row);
            case SMALLINT -> row -> body.getShort(start + row * Short.BYTES);
            case INT, DATE, INTERVAL_MONTH -> row -> intAt(start, row);
            case BIGINT, INTERVAL_DAY -> row -> longAt(start, row);
            case FLOAT -> row -> body.getFloat(start + row * Float.BYTES);
            case DOUBLE -> row -> body.getDouble(start + row * Double.BYTES);
            case DECIMAL -> row -> decimal(longAt(start, 2 * row), longAt(start, 2 * row + 1), type.scale());
            case TIME -> row -> ticksPerMilli == 1 ? intAt(start, row) : (int) (longAt(start, row) / ticksPerMilli);
            case TIMESTAMP, TIMESTAMP_LTZ -> row -> timestamp(longAt(start, row), ticksPerMilli);
            case STRING -> {
                int data = nextBuffer();
                yield row -> {
                    int offset = intAt(start, row);
                    int length = intAt(start, row + 1) - offset;
                    return new String(body.array(), data + offset, length, StandardCharsets.UTF_8);
                };
            }
            case BYTES -> {
                int data = nextBuffer();
                yield row -> Arrays.copyOfRange(body.array(), data + intAt(start, row), data + intAt(start, row + 1));
            }
            case ARRAY, MAP -> {
                IntFunction<Object> entries = column(type.entries());
                yield row -> {
                    int offset = intAt(start, row);
                    return ValueConverter.array(intAt(start, row + 1) - offset, index -> entries.apply(offset + index));
                };
            }
            case ROW -> {
                List<IntFunction<Object>> fields = new ArrayList<>();
                type.children().forEach(field -> fields.add(column(field)));
                yield row -> ValueConverter.array(fields.size(), index -> fields.get(index).apply(row));
            }
        };
    }

    /** Skips a buffer, and returns its position. */
    private int nextBuffer() {
        int length = (int) body.getLong();
        int start = body.position();
        body.position(start + ColumnWriter.padded(length));
        return start;
    }

    private boolean bit(int start, int index) {
        return (body.get(start + index / 8) >> index % 8 & 1) != 0;
    }

    private int intAt(int start, int index) {
        return body.getInt(start + index * Integer.BYTES);
    }

    private long longAt(int start, int index) {
        return body.getLong(start + index * Long.BYTES);
    }

    private static BigDecimal decimal(long low, long high, int scale) {
        if (high == low >> (Long.SIZE - 1)) {
            return BigDecimal.valueOf(low, scale);
        }
        byte[] bigEndian = ByteBuffer.allocate(2 * Long.BYTES).putLong(high).putLong(low).array();
        return new BigDecimal(new BigInteger(bigEndian), scale);
    }

    private static TimestampData timestamp(long ticks, int ticksPerMilli) {
        int nanos = Math.floorMod(ticks, ticksPerMilli) * (WireType.NANOS_PER_MILLI / ticksPerMilli);
        return TimestampData.fromEpochMillis(Math.floorDiv(ticks, ticksPerMilli), nanos);
    }
}
