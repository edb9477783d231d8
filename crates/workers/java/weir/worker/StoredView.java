package weir.worker;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;
import org.apache.flink.api.common.typeutils.TypeSerializer;
import org.apache.flink.core.memory.DataInputDeserializer;
import org.apache.flink.core.memory.DataOutputSerializer;
import org.apache.flink.table.runtime.typeutils.ExternalSerializer;
import org.apache.flink.table.types.DataType;

/** The contents of a view whose entries the server stores individually. */
interface StoredView {
    ViewStore store();

    int size();

    /** Adds the differences from the store. Every value that was read is compared, because it may be mutable. */
    void addChanges(List<Object> changes);

    /** Serialises keys or values, which may be null. Snapshots depend on this form. */
    final class Codec {
        private final TypeSerializer<Object> serializer;
        private final DataOutputSerializer output = new DataOutputSerializer(64);

        Codec(DataType type) {
            serializer = ExternalSerializer.of(type);
        }

        byte[] encode(Object value) {
            output.clear();
            try {
                output.writeBoolean(value != null);
                if (value != null) {
                    serializer.serialize(value, output);
                }
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
            return output.getCopyOfBuffer();
        }

        Object decode(byte[] bytes) {
            DataInputDeserializer input = new DataInputDeserializer(bytes);
            try {
                return input.readBoolean() ? serializer.deserialize(input) : null;
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }
}
