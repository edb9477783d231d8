package weir.worker;

import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.apache.flink.table.api.dataview.ListView;
import org.apache.flink.table.api.dataview.MapView;
import org.apache.flink.table.types.DataType;
import org.apache.flink.table.types.extraction.ExtractionUtils;
import org.apache.flink.table.types.logical.LogicalTypeRoot;
import org.apache.flink.table.types.logical.utils.LogicalTypeChecks;
import org.apache.flink.types.Row;

/**
 * A {@code MapView} or {@code ListView} that is a field of an accumulator, or the accumulator itself.
 *
 * <p>A small view is serialised with its accumulator. A large one is serialised as if it were empty, and the server
 * stores its entries individually.
 */
final class ViewField {
    /** A view with more entries is stored apart from its accumulator. */
    private static final int INLINE_ENTRIES_MAX = 32;

    private final UnaryOperator<Object> getter;
    /** The codecs of the keys and the values of a map, or the codec of the values of a list. */
    private final List<StoredView.Codec> codecs;
    private final boolean hasArrayKeys;

    private ViewField(DataType type, UnaryOperator<Object> getter) {
        this.getter = getter;
        codecs = type.getChildren().get(0).getChildren().stream().map(StoredView.Codec::new).toList();
        hasArrayKeys = isMap() && type.getChildren().get(0).getChildren().get(0).getConversionClass().isArray();
    }

    /** Returns the views of an accumulator. Snapshots identify a view by its index in this list. */
    static List<ViewField> of(DataType accumulator) {
        if (isView(accumulator)) {
            return List.of(new ViewField(accumulator, UnaryOperator.identity()));
        }
        Class<?> owner = accumulator.getConversionClass();
        boolean isObject = accumulator.getLogicalType().is(LogicalTypeRoot.STRUCTURED_TYPE) && !owner.isInterface();
        List<ViewField> views = new ArrayList<>();
        if (owner == Row.class || isObject) {
            List<String> names = LogicalTypeChecks.getFieldNames(accumulator.getLogicalType());
            for (int index = 0; index < names.size(); index++) {
                DataType type = accumulator.getChildren().get(index);
                if (isView(type)) {
                    views.add(new ViewField(type, getter(owner, index, names.get(index), type)));
                }
            }
        }
        return views;
    }

    /** Creates the view if the accumulator lacks it. */
    void initialise(Object accumulator) {
        getter.apply(accumulator);
    }

    /** Lets the view of a deserialised accumulator read its entries from {@code store}. */
    void attach(Object accumulator, ViewStore store) {
        setContents(getter.apply(accumulator), isMap() ? storedMap(store) : storedList(store));
    }

    /** Makes a small map compare array keys by content, as a large one does. A {@code HashMap} uses their identity. */
    void compareKeysByContent(Object accumulator, Supplier<ViewStore> emptyStore) {
        if (hasArrayKeys && contents(accumulator) instanceof Map<?, ?> entries && !(entries instanceof StoredMap)) {
            StoredMap map = storedMap(emptyStore.get());
            map.putAll(entries);
            setContents(getter.apply(accumulator), map);
        }
    }

    /** Returns whether the entries of the view must be stored individually. */
    boolean isLarge(Object accumulator) {
        Object contents = contents(accumulator);
        int size = contents instanceof Map<?, ?> map ? map.size() : contents instanceof List<?> list ? list.size() : 0;
        return size > INLINE_ENTRIES_MAX;
    }

    /** Adds the changes by which {@code store} gets the entries of the view, and returns their number. */
    int save(Object accumulator, ViewStore store, List<Object> changes) {
        Object contents = contents(accumulator);
        StoredView stored;
        if (contents instanceof StoredView attached && attached.store() == store) {
            stored = attached;
        } else if (contents instanceof Map<?, ?> entries) {
            StoredMap map = storedMap(store);
            map.clear();
            map.putAll(entries);
            stored = map;
        } else {
            StoredList list = storedList(store);
            list.clear();
            list.addAll((List<?>) contents);
            stored = list;
        }
        stored.addChanges(changes);
        return stored.size();
    }

    /** Empties the view, so that its accumulator is serialised without the entries. The result refills it. */
    Runnable hide(Object accumulator) {
        Object view = getter.apply(accumulator);
        Object contents = contents(accumulator);
        setContents(view, isMap() ? new HashMap<>() : new ArrayList<>());
        return () -> setContents(view, contents);
    }

    private boolean isMap() {
        return codecs.size() == 2;
    }

    private StoredMap storedMap(ViewStore store) {
        return new StoredMap(store, codecs.get(0), codecs.get(1));
    }

    private StoredList storedList(ViewStore store) {
        return new StoredList(store, codecs.get(0));
    }

    /** Returns the map or the list of the view, or null. */
    private Object contents(Object accumulator) {
        Object view = getter.apply(accumulator);
        if (view instanceof MapView<?, ?> map) {
            return map.getMap();
        }
        return view instanceof ListView<?> list ? list.getList() : null;
    }

    @SuppressWarnings("unchecked")
    private static void setContents(Object view, Object contents) {
        if (view instanceof MapView) {
            ((MapView<Object, Object>) view).setMap((Map<Object, Object>) contents);
        } else {
            ((ListView<Object>) view).setList((List<Object>) contents);
        }
    }

    private static boolean isView(DataType type) {
        return (type.getConversionClass() == MapView.class || type.getConversionClass() == ListView.class)
                && type.getLogicalType().is(LogicalTypeRoot.STRUCTURED_TYPE);
    }

    /** Returns the getter of a field. As in Flink, it creates a view that the function has left null. */
    private static UnaryOperator<Object> getter(Class<?> owner, int index, String name, DataType type) {
        if (owner == Row.class) {
            return accumulator -> {
                Row row = (Row) accumulator;
                return row.getFieldNames(false) == null ? row.getField(index) : row.getField(name);
            };
        }
        Field field = ExtractionUtils.getStructuredField(owner, name);
        field.setAccessible(true);
        return accumulator -> {
            try {
                if (field.get(accumulator) == null) {
                    field.set(accumulator, type.getConversionClass() == MapView.class ? new MapView<>() : new ListView<>());
                }
                return field.get(accumulator);
            } catch (IllegalAccessException error) {
                throw new UsageException("the field " + name + " of its accumulator is not accessible", error);
            }
        };
    }
}
