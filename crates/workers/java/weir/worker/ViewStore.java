package weir.worker;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;
import java.util.NavigableMap;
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
    private KnownEntries known;
    private int reads;

    /** Creates a store. {@code cached} has the entries that earlier requests have seen, or is null. */
    ViewStore(Channel channel, ColumnWriter writer, int group, int view, int size, KnownEntries cached) {
        this.channel = channel;
        this.writer = writer;
        this.group = group;
        this.view = view;
        this.size = size;
        known = cached == null ? new KnownEntries(size == 0) : cached;
    }

    int size() {
        return size;
    }

    /** Returns the value of a key, or null. */
    byte[] get(byte[] key) {
        if (!known.isComplete && !known.values.containsKey(key)) {
            if ((long) reads++ * ENTRIES_PER_READ >= size) {
                return all().get(key);
            }
            known.put(key, null);
            read(key);
        }
        return known.values.get(key);
    }

    /** Returns all entries in the order of their keys. */
    NavigableMap<byte[], byte[]> all() {
        if (!known.isComplete) {
            known = new KnownEntries(true);
            read(null);
        }
        return known.values;
    }

    /** Returns the known entries as they are after the group's {@code changes}. The store must not be used again. */
    KnownEntries after(List<Object> changes) {
        for (Object change : changes) {
            Object[] fields = (Object[]) change;
            if (fields[0].equals(view)) {
                known.put((byte[]) fields[1], (byte[]) fields[2]);
            }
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
