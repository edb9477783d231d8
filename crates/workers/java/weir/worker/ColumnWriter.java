package weir.worker;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.function.Predicate;
import java.util.function.ToIntFunction;
import org.apache.flink.table.data.TimestampData;

/** Writes the Arrow buffers of a response from values in the form that {@link ValueConverter} describes. */
final class ColumnWriter {
    private static final int ALIGNMENT = 8;
    private static final byte[] ZEROS = new byte[16];

    private ByteBuffer body = ByteBuffer.allocate(1 << 16).order(ByteOrder.LITTLE_ENDIAN);

    static int padded(int length) {
        return (length + ALIGNMENT - 1) & -ALIGNMENT;
    }

    /** Returns the body, which is valid until the next column is written. */
    ByteBuffer finish() {
        ByteBuffer finished = body.duplicate().flip();
        body.clear();
        return finished;
    }

    void column(WireType type, Object[] values) {
        if (Arrays.asList(values).contains(null)) {
            bits(values, value -> value != null);
        } else {
            nextBuffer(0);
        }
        switch (type.name()) {
            case BOOLEAN -> bits(values, Boolean.TRUE::equals);
            case STRING, BYTES -> byteStrings(values);
            case ARRAY, MAP -> lists(type.entries(), values);
            case ROW -> rows(type.children(), values);
            default -> numbers(type, values);
        }
    }

    private void bits(Object[] values, Predicate<Object> isSet) {
        byte[] bits = new byte[(values.length + 7) / 8];
        for (int row = 0; row < values.length; row++) {
            if (isSet.test(values[row])) {
                bits[row / 8] |= (byte) (1 << row % 8);
            }
        }
        nextBuffer(bits.length).put(bits);
    }

    private void byteStrings(Object[] values) {
        byte[][] encoded = new byte[values.length][];
        for (int row = 0; row < values.length; row++) {
            Object value = values[row];
            encoded[row] = value instanceof String text ? text.getBytes(StandardCharsets.UTF_8) : (byte[]) value;
        }
        ByteBuffer buffer = nextBuffer(offsets(encoded, bytes -> bytes.length));
        for (byte[] bytes : encoded) {
            if (bytes != null) {
                buffer.put(bytes);
            }
        }
    }

    private void lists(WireType entryType, Object[] values) {
        Object[] entries = new Object[offsets(values, value -> ((Object[]) value).length)];
        int filled = 0;
        for (Object value : values) {
            if (value instanceof Object[] list) {
                System.arraycopy(list, 0, entries, filled, list.length);
                filled += list.length;
            }
        }
        column(entryType, entries);
    }

    private void rows(List<WireType> fieldTypes, Object[] values) {
        Object[] field = new Object[values.length];
        for (int index = 0; index < fieldTypes.size(); index++) {
            for (int row = 0; row < values.length; row++) {
                field[row] = values[row] instanceof Object[] fields ? fields[index] : null;
            }
            column(fieldTypes.get(index), field);
        }
    }

    private void numbers(WireType type, Object[] values) {
        int width = type.width();
        ByteBuffer buffer = nextBuffer(Math.multiplyExact(values.length, width));
        for (Object value : values) {
            if (value == null) {
                buffer.put(ZEROS, 0, width);
                continue;
            }
            switch (type.name()) {
                case TINYINT -> buffer.put((Byte) value);
                case SMALLINT -> buffer.putShort((Short) value);
                case BIGINT, INTERVAL_DAY -> buffer.putLong((Long) value);
                case FLOAT -> buffer.putFloat((Float) value);
                case DOUBLE -> buffer.putDouble((Double) value);
                case TIMESTAMP, TIMESTAMP_LTZ -> buffer.putLong(ticks((TimestampData) value, type.ticksPerMilli()));
                case DECIMAL -> {
                    BigInteger unscaled = ((BigDecimal) value).setScale(type.scale()).unscaledValue();
                    buffer.putLong(unscaled.longValue()).putLong(unscaled.shiftRight(Long.SIZE).longValue());
                }
                default -> {
                    // Flink has an int of milliseconds even for a TIME with a higher precision.
                    if (width == Long.BYTES) {
                        buffer.putLong((Integer) value * (long) type.ticksPerMilli());
                    } else {
                        buffer.putInt((Integer) value);
                    }
                }
            }
        }
    }

    private static long ticks(TimestampData timestamp, int ticksPerMilli) {
        int fraction = timestamp.getNanoOfMillisecond() / (WireType.NANOS_PER_MILLI / ticksPerMilli);
        try {
            return Math.addExact(Math.multiplyExact(timestamp.getMillisecond(), ticksPerMilli), fraction);
        } catch (ArithmeticException error) {
            throw new UsageException("it returned a timestamp that is out of range for its precision", error);
        }
    }

    /** Writes the offsets of values, and returns the last one. */
    private <T> int offsets(T[] values, ToIntFunction<T> length) {
        ByteBuffer buffer = nextBuffer((values.length + 1) * Integer.BYTES).putInt(0);
        int end = 0;
        for (T value : values) {
            end = Math.addExact(end, value == null ? 0 : length.applyAsInt(value));
            buffer.putInt(end);
        }
        return end;
    }

    /** Appends a buffer, which the caller must fill before it appends another. */
    private ByteBuffer nextBuffer(int length) {
        int end = Math.addExact(body.position() + Long.BYTES, padded(length));
        if (end > body.capacity()) {
            ByteBuffer larger = ByteBuffer.allocate(Math.max(end, 2 * body.capacity()));
            body = larger.order(ByteOrder.LITTLE_ENDIAN).put(body.flip());
        }
        body.putLong(length);
        ByteBuffer buffer = body.slice(body.position(), length).order(ByteOrder.LITTLE_ENDIAN);
        body.position(end);
        return buffer;
    }
}
