package weir.worker;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Arrays;
import java.util.List;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.function.IntFunction;

/** The serialised entries that the server had for one view of one group when the request began. */
final class ViewStore {
    /** Reading one entry takes about as long as reading this many in bulk. */
    private static final int ENTRIES_PER_READ = 64;
    private static final WireType BYTES = WireType.plain(WireType.Name.BYTES);

    /** The type of a group's changes. Each has the number of its view, its key, and its new value or null. */
    static final WireType CHANGES_TYPE = WireType.arrayOf(new WireType(
            WireType.Name.ROW,
            0,
            0,
            List.of(WireType.plain(WireType.Name.INT), BYTES, BYTES),
            List.of("view", "key", "value")));

    private final Channel channel;
    private final ColumnWriter writer;
    private final int group;
    private final int view;
    private final int size;
    /** The entries that have been read. A key that the server does not have maps to null. */
    private final NavigableMap<byte[], byte[]> known = new TreeMap<>(Arrays::compareUnsigned);
    private boolean isComplete;

    ViewStore(Channel channel, ColumnWriter writer, int group, int view, int size) {
        this.channel = channel;
        this.writer = writer;
        this.group = group;
        this.view = view;
        this.size = size;
        isComplete = size == 0;
    }

    int size() {
        return size;
    }

    /** Returns the value of a key, or null. */
    byte[] get(byte[] key) {
        if (!isComplete && !known.containsKey(key)) {
            if ((long) known.size() * ENTRIES_PER_READ >= size) {
                return all().get(key);
            }
            known.put(key, null);
            read(key);
        }
        return known.get(key);
    }

    /** Returns all entries in the order of their keys. */
    NavigableMap<byte[], byte[]> all() {
        if (!isComplete) {
            known.clear();
            read(null);
            isComplete = true;
        }
        return known;
    }

    /** Returns the change that sets or, with a null value, removes an entry. */
    Object[] change(byte[] key, byte[] value) {
        return new Object[] {view, key, value};
    }

    private void read(byte[] key) {
        writer.column(BYTES, new Object[] {key});
        Channel.Request answer;
        try {
            String header = "{\"response\":\"read_view\",\"group\":" + group + ",\"view\":" + view + "}";
            answer = channel.ask(header, writer.finish());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        ColumnReader columns = new ColumnReader(answer.body());
        IntFunction<Object> keys = columns.column(BYTES);
        IntFunction<Object> values = columns.column(BYTES);
        for (int row = answer.header().get("rows").asInt() - 1; row >= 0; row--) {
            known.put((byte[]) keys.apply(row), (byte[]) values.apply(row));
        }
    }
}
