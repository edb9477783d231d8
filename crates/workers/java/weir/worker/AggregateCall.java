package weir.worker;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Deque;
import java.util.List;
import java.util.UUID;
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
 * output does not describe itself, so without the hash a changed class would silently misread a snapshot. If
 * the accumulator has large views, the stamp of its {@link KnownEntries} follows, and the number of stored entries
 * of each view.
 */
final class AggregateCall extends Call {
    private static final WireType STORED_TYPE = WireType.plain(WireType.Name.BYTES);
    private static final WireType INDEX_TYPE = WireType.plain(WireType.Name.INT);

    private final AggregateFunction<Object, Object> function;
    /** The method for retractions, or null. The server sends none in that case. */
    private final Invoker retract;
    /** The method that merges accumulators, or null. The server asks for no merge in that case. */
    private final Invoker merge;
    private final TypeSerializer<Object> serializer;
    private final int layoutHash;
    private final DataOutputSerializer output = new DataOutputSerializer(256);
    private final List<ViewField> views;
    private final ColumnWriter viewRequests = new ColumnWriter();

    /** An accumulator, and for each of its views the stored entries or null. */
    private record Group(int index, Object accumulator, ViewStore[] stores) {}

    @SuppressWarnings("unchecked")
    AggregateCall(Signature signature, WireType resultType, Channel channel) {
        super(signature, resultType, channel);
        function = (AggregateFunction<Object, Object>) signature.function();
        retract = signature.findMethod("retract").orElse(null);
        merge = signature.mergeMethod().orElse(null);
        serializer = ExternalSerializer.of(signature.accumulator());
        layoutHash = layout(signature.accumulator().getLogicalType()).hashCode();
        views = ViewField.of(signature.accumulator());
    }

    @Override
    void apply(JsonNode header, ColumnReader request, ColumnWriter response) throws Throwable {
        IntFunction<Object> stored = request.column(STORED_TYPE);
        IntFunction<Object> mergeGroups = request.column(INDEX_TYPE);
        IntFunction<Object> merged = request.column(STORED_TYPE);
        IntFunction<Object> rowGroups = request.column(INDEX_TYPE);
        IntFunction<Object> retractions = request.column(WireType.plain(WireType.Name.BOOLEAN));
        IntFunction<Object> resultGroups = request.column(INDEX_TYPE);
        IntFunction<Object> resultPositions = request.column(INDEX_TYPE);
        IntFunction<?>[] columns = readArguments(request);

        Group[] groups = new Group[header.get("groups").asInt()];
        for (int index = 0; index < groups.length; index++) {
            groups[index] = load(index, (byte[]) stored.apply(index));
            channel.markProgress();
        }
        for (int index = 0; index < header.get("merges").asInt(); index++) {
            Group group = groups[(Integer) mergeGroups.apply(index)];
            Object other = load(group.index(), (byte[]) merged.apply(index)).accumulator();
            merge.invoke(new Object[] {group.accumulator(), List.of(other)});
            channel.markProgress();
        }
        Object[] arguments = new Object[columns.length + 1];
        Object[] values = new Object[header.get("results").asInt()];
        int rows = header.get("rows").asInt();
        for (int row = 0, result = 0; row < rows || result < values.length; channel.markProgress()) {
            if (result < values.length && (Integer) resultPositions.apply(result) <= row) {
                Object accumulator = groups[(Integer) resultGroups.apply(result)].accumulator();
                values[result++] = resultConverter.fromResult(function.getValue(accumulator));
            } else {
                arguments[0] = groups[(Integer) rowGroups.apply(row)].accumulator();
                fillArguments(columns, row, arguments);
                ((Boolean) retractions.apply(row++) ? retract : method).invoke(arguments);
            }
        }
        Object[] serialized = new Object[groups.length];
        Object[] changes = new Object[groups.length];
        if (header.get("returns_accumulators").asBoolean()) {
            boolean storesViews = header.get("stores_views").asBoolean();
            for (Group group : groups) {
                List<Object> changed = new ArrayList<>();
                serialized[group.index()] = save(group, storesViews, changed);
                changes[group.index()] = changed.toArray();
                channel.markProgress();
            }
        }
        response.column(STORED_TYPE, serialized);
        response.column(resultType, values);
        response.column(ViewStore.CHANGES_TYPE, changes);
    }

    /** Deserialises an accumulator, or creates one if {@code bytes} is null. */
    private Group load(int index, byte[] bytes) throws IOException {
        ViewStore[] stores = new ViewStore[views.size()];
        if (bytes == null) {
            return newGroup(index, function.createAccumulator(), stores);
        }
        DataInputDeserializer input = new DataInputDeserializer(bytes);
        if (bytes.length < Integer.BYTES || input.readInt() != layoutHash) {
            throw new UsageException("the type of its accumulator has changed since the snapshot was taken");
        }
        Object accumulator = serializer.deserialize(input);
        if (input.available() > 0) {
            KnownEntries[] cached = KnownEntries.take(new UUID(input.readLong(), input.readLong()));
            for (int view = 0; view < stores.length; view++) {
                int size = input.readInt();
                if (size > 0) {
                    KnownEntries known = cached == null ? null : cached[view];
                    stores[view] = new ViewStore(channel, viewRequests, index, view, size, known);
                    views.get(view).attach(accumulator, stores[view]);
                }
            }
        }
        return newGroup(index, accumulator, stores);
    }

    private Group newGroup(int index, Object accumulator, ViewStore[] stores) {
        for (int view = 0; view < stores.length; view++) {
            int number = view;
            if (accumulator != null) {
                views.get(view).initialise(accumulator);
            }
            views.get(view).compareKeysByContent(
                    accumulator, () -> new ViewStore(channel, viewRequests, index, number, 0, null));
        }
        return new Group(index, accumulator, stores);
    }

    /** Serialises an accumulator, and adds the changes of its stored views to {@code changes}. */
    private byte[] save(Group group, boolean storesViews, List<Object> changes) throws IOException {
        Object accumulator = group.accumulator();
        int[] sizes = new int[views.size()];
        ViewStore[] saved = new ViewStore[views.size()];
        for (int view = 0; view < sizes.length; view++) {
            ViewStore store = group.stores()[view];
            if (storesViews && views.get(view).isLarge(accumulator)) {
                store = store == null ? new ViewStore(channel, viewRequests, group.index(), view, 0, null) : store;
                sizes[view] = views.get(view).save(accumulator, store, changes);
                saved[view] = store;
            } else if (store != null) {
                for (byte[] key : store.all().keySet()) {
                    changes.add(store.change(key, null));
                }
            }
        }
        Deque<Runnable> refills = new ArrayDeque<>();
        for (int view = 0; view < sizes.length; view++) {
            if (sizes[view] > 0) {
                refills.push(views.get(view).hide(accumulator));
            }
        }
        output.clear();
        output.writeInt(layoutHash);
        serializer.serialize(accumulator, output);
        if (!refills.isEmpty()) {
            UUID stamp = KnownEntries.keep(Arrays.stream(saved)
                    .map(store -> store == null ? null : store.after(changes))
                    .toArray(KnownEntries[]::new));
            output.writeLong(stamp.getMostSignificantBits());
            output.writeLong(stamp.getLeastSignificantBits());
            for (int size : sizes) {
                output.writeInt(size);
            }
        }
        // The function may share a view between accumulators.
        refills.forEach(Runnable::run);
        return output.getCopyOfBuffer();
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
