package weir.worker;

import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.Arrays;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/**
 * The map of a large {@code MapView}. As with Flink's RocksDB backend, keys are compared and ordered by their
 * serialised form.
 */
final class StoredMap extends AbstractMap<Object, Object> implements StoredView {
    private final ViewStore store;
    private final Codec keys;
    private final Codec values;
    /** The entries that have been read or added. */
    private final NavigableMap<byte[], Map.Entry<Object, Object>> entries = new TreeMap<>(Arrays::compareUnsigned);
    /** The keys whose stored entries have been read. Those that {@link #entries} lacks have been removed. */
    private final Set<byte[]> readKeys = new TreeSet<>(Arrays::compareUnsigned);
    private boolean isCleared;

    StoredMap(ViewStore store, Codec keys, Codec values) {
        this.store = store;
        this.keys = keys;
        this.values = values;
    }

    @Override
    public ViewStore store() {
        return store;
    }

    @Override
    public int size() {
        return unread() + entries.size();
    }

    @Override
    public boolean containsKey(Object key) {
        return find(keys.encode(key)) != null;
    }

    @Override
    public Object get(Object key) {
        Map.Entry<Object, Object> entry = find(keys.encode(key));
        return entry == null ? null : entry.getValue();
    }

    @Override
    public Object put(Object key, Object value) {
        byte[] encoded = keys.encode(key);
        Map.Entry<Object, Object> entry = find(encoded);
        if (entry != null) {
            return entry.setValue(value);
        }
        entries.put(encoded, new SimpleEntry<>(key, value));
        return null;
    }

    @Override
    public Object remove(Object key) {
        byte[] encoded = keys.encode(key);
        return find(encoded) == null ? null : entries.remove(encoded).getValue();
    }

    @Override
    public void clear() {
        entries.clear();
        isCleared = true;
    }

    @Override
    public Set<Map.Entry<Object, Object>> entrySet() {
        return new AbstractSet<>() {
            @Override
            public Iterator<Map.Entry<Object, Object>> iterator() {
                if (unread() > 0) {
                    store.all().forEach(StoredMap.this::read);
                }
                return entries.values().iterator();
            }

            @Override
            public int size() {
                return StoredMap.this.size();
            }
        };
    }

    @Override
    public void addChanges(List<Object> changes) {
        for (byte[] key : isCleared ? store.all().keySet() : readKeys) {
            if (!entries.containsKey(key)) {
                changes.add(store.change(key, null));
            }
        }
        entries.forEach((key, entry) -> {
            byte[] value = values.encode(entry.getValue());
            if (!readKeys.contains(key) || !Arrays.equals(value, store.get(key))) {
                changes.add(store.change(key, value));
            }
        });
    }

    private int unread() {
        return isCleared ? 0 : store.size() - readKeys.size();
    }

    private Map.Entry<Object, Object> find(byte[] key) {
        if (unread() > 0 && !entries.containsKey(key)) {
            read(key, store.get(key));
        }
        return entries.get(key);
    }

    private void read(byte[] key, byte[] value) {
        if (value != null && readKeys.add(key)) {
            entries.put(key, new SimpleEntry<>(keys.decode(key), values.decode(value)));
        }
    }
}
