package weir.worker;

import java.nio.ByteBuffer;
import java.util.AbstractList;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/** The list of a large {@code ListView}. Its stored values are read only if it is used for anything but appending. */
final class StoredList extends AbstractList<Object> implements StoredView {
    private final ViewStore store;
    private final Codec codec;
    private final List<Object> values = new ArrayList<>();
    /** The number of stored values that precede {@link #values}. */
    private int unread;

    StoredList(ViewStore store, Codec codec) {
        this.store = store;
        this.codec = codec;
        unread = store.size();
    }

    @Override
    public ViewStore store() {
        return store;
    }

    @Override
    public int size() {
        return unread + values.size();
    }

    @Override
    public Object get(int index) {
        return all().get(index);
    }

    @Override
    public Object set(int index, Object value) {
        return all().set(index, value);
    }

    @Override
    public void add(int index, Object value) {
        if (index == size()) {
            values.add(value);
        } else {
            all().add(index, value);
        }
    }

    @Override
    public Object remove(int index) {
        return all().remove(index);
    }

    @Override
    public void clear() {
        values.clear();
        unread = 0;
    }

    @Override
    public void addChanges(List<Object> changes) {
        for (int index = unread; index < size(); index++) {
            byte[] value = codec.encode(values.get(index - unread));
            if (index >= store.size() || !Arrays.equals(value, store.all().get(key(index)))) {
                changes.add(store.change(key(index), value));
            }
        }
        for (int index = size(); index < store.size(); index++) {
            changes.add(store.change(key(index), null));
        }
    }

    private List<Object> all() {
        if (unread > 0) {
            values.addAll(0, store.all().values().stream().map(codec::decode).toList());
            unread = 0;
        }
        return values;
    }

    private static byte[] key(int index) {
        return ByteBuffer.allocate(Integer.BYTES).putInt(index).array();
    }
}
