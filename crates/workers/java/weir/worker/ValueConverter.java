package weir.worker;

import java.lang.reflect.Array;
import java.math.BigDecimal;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.IntFunction;
import org.apache.flink.table.api.DataTypes;
import org.apache.flink.table.data.ArrayData;
import org.apache.flink.table.data.DecimalData;
import org.apache.flink.table.data.GenericArrayData;
import org.apache.flink.table.data.GenericMapData;
import org.apache.flink.table.data.GenericRowData;
import org.apache.flink.table.data.MapData;
import org.apache.flink.table.data.RawValueData;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.data.StringData;
import org.apache.flink.table.data.conversion.DataStructureConverter;
import org.apache.flink.table.data.conversion.DataStructureConverters;
import org.apache.flink.table.types.DataType;
import org.apache.flink.table.types.logical.LogicalType;
import org.apache.flink.table.types.logical.RawType;
import org.apache.flink.table.types.logical.utils.LogicalTypeChecks;
import org.apache.flink.table.types.logical.utils.LogicalTypeUtils;

/**
 * Converts between the objects of a function and the values of a column, by way of Flink's converters.
 *
 * <p>A column has Flink's internal values, with these exceptions: a string is a String, a decimal is a BigDecimal, an
 * array or a row is an Object[], and a map is an array of key-value rows. Such a value shares no mutable object with
 * the function, which may therefore reuse its results.
 */
final class ValueConverter {
    private final LogicalType type;
    private final DataStructureConverter<Object, Object> converter;
    /** Whether the function and the column use the same immutable class. */
    private final boolean isIdentity;

    ValueConverter(DataType dataType) {
        type = dataType.getLogicalType();
        isIdentity = switch (type.getTypeRoot()) {
            case NULL, BOOLEAN, TINYINT, SMALLINT, INTEGER, BIGINT, FLOAT, DOUBLE -> true;
            default -> dataType.getConversionClass() == String.class;
        };
        converter = isIdentity ? null : DataStructureConverters.getConverter(dataType);
        if (converter != null) {
            converter.open(Thread.currentThread().getContextClassLoader());
        }
    }

    Object toArgument(Object value) {
        return isIdentity ? value : converter.toExternalOrNull(toInternal(value, type));
    }

    Object fromResult(Object result) {
        return isIdentity ? result : fromInternal(converter.toInternalOrNull(result), type);
    }

    static Object[] array(int length, IntFunction<Object> element) {
        Object[] array = new Object[length];
        Arrays.setAll(array, element);
        return array;
    }

    private static Object toInternal(Object value, LogicalType type) {
        if (value == null && !type.isNullable()) {
            throw new UsageException("an argument has a NULL where it takes " + type.asSummaryString());
        }
        if (value instanceof String text) {
            return StringData.fromString(text);
        }
        if (value instanceof BigDecimal number) {
            int precision = LogicalTypeChecks.getPrecision(type);
            return DecimalData.fromBigDecimal(number, precision, LogicalTypeChecks.getScale(type));
        }
        if (!(value instanceof Object[] parts)) {
            return value;
        }
        List<LogicalType> types = type.getChildren();
        return switch (type.getTypeRoot()) {
            case ARRAY -> {
                // Flink may pass the array on as it is, so it needs the class of its elements.
                Class<?> element = LogicalTypeUtils.toInternalConversionClass(types.get(0));
                Object[] elements = (Object[]) Array.newInstance(element, parts.length);
                Arrays.setAll(elements, index -> toInternal(parts[index], types.get(0)));
                yield new GenericArrayData(elements);
            }
            case MAP, MULTISET -> {
                Map<Object, Object> map = new LinkedHashMap<>();
                for (Object part : parts) {
                    Object[] entry = (Object[]) part;
                    map.put(toInternal(entry[0], types.get(0)), toInternal(entry[1], valueType(types)));
                }
                yield new GenericMapData(map);
            }
            case RAW -> parts[0] == null ? null : RawValueData.fromBytes((byte[]) parts[0]);
            default -> GenericRowData.of(array(parts.length, index -> toInternal(parts[index], types.get(index))));
        };
    }

    private static Object fromInternal(Object value, LogicalType type) {
        if (value == null) {
            return null;
        }
        List<LogicalType> types = type.getChildren();
        return switch (type.getTypeRoot()) {
            case CHAR, VARCHAR -> value.toString();
            case BINARY, VARBINARY -> ((byte[]) value).clone();
            case DECIMAL -> ((DecimalData) value).toBigDecimal();
            case RAW -> new Object[] {serialized((RawValueData<?>) value, (RawType<?>) type)};
            case ARRAY -> elements((ArrayData) value, types.get(0));
            case MAP, MULTISET -> {
                Object[] keys = elements(((MapData) value).keyArray(), types.get(0));
                Object[] values = elements(((MapData) value).valueArray(), valueType(types));
                if (Arrays.asList(keys).contains(null)) {
                    throw new UsageException("it returned a map with a null key");
                }
                yield array(keys.length, index -> new Object[] {keys[index], values[index]});
            }
            case ROW, STRUCTURED_TYPE -> array(types.size(), index -> {
                RowData.FieldGetter getter = RowData.createFieldGetter(types.get(index), index);
                return fromInternal(getter.getFieldOrNull((RowData) value), types.get(index));
            });
            default -> value;
        };
    }

    @SuppressWarnings("unchecked")
    private static <T> byte[] serialized(RawValueData<?> value, RawType<T> type) {
        return ((RawValueData<T>) value).toBytes(type.getTypeSerializer());
    }

    private static Object[] elements(ArrayData values, LogicalType type) {
        ArrayData.ElementGetter getter = ArrayData.createElementGetter(type);
        return array(values.size(), index -> fromInternal(getter.getElementOrNull(values, index), type));
    }

    /** Returns the value type of a map, or the type of the counts of a multiset. */
    private static LogicalType valueType(List<LogicalType> children) {
        return children.size() > 1 ? children.get(1) : DataTypes.INT().getLogicalType();
    }
}
