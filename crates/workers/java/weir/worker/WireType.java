package weir.worker;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.function.UnaryOperator;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.table.api.DataTypes;
import org.apache.flink.table.catalog.DataTypeFactory;
import org.apache.flink.table.types.DataType;
import org.apache.flink.table.types.logical.LogicalType;
import org.apache.flink.table.types.logical.utils.LogicalTypeChecks;

/**
 * A SQL type of the worker protocol, which determines the layout of a column.
 *
 * <p>A RAW value is a row with one field, which has its serialised form. The name of the field is the RAW type, which
 * includes the serialiser, so that another function can read the value.
 */
record WireType(Name name, int precision, int scale, List<WireType> children, List<String> names) {
    enum Name {
        NULL, BOOLEAN, TINYINT, SMALLINT, INT, BIGINT, FLOAT, DOUBLE, DECIMAL, STRING, BYTES,
        DATE, TIME, TIMESTAMP, TIMESTAMP_LTZ, INTERVAL_DAY, INTERVAL_MONTH, ARRAY, MAP, ROW
    }

    static final int NANOS_PER_MILLI = 1_000_000;

    static WireType plain(Name name) {
        return new WireType(name, 0, 0, List.of(), List.of());
    }

    static WireType arrayOf(WireType element) {
        return new WireType(Name.ARRAY, 0, 0, List.of(element), List.of());
    }

    static WireType parse(JsonNode node) {
        List<String> names = new ArrayList<>();
        node.get("names").forEach(field -> names.add(field.asText()));
        Name name = Name.valueOf(node.get("name").asText());
        List<WireType> children = parseAll(node.get("children"));
        return new WireType(name, node.get("precision").asInt(), node.get("scale").asInt(), children, names);
    }

    static List<WireType> parseAll(JsonNode nodes) {
        List<WireType> types = new ArrayList<>();
        nodes.forEach(node -> types.add(parse(node)));
        return types;
    }

    static WireType of(LogicalType type) {
        List<WireType> children = type.getChildren().stream().map(WireType::of).toList();
        return switch (type.getTypeRoot()) {
            case NULL, BOOLEAN, TINYINT, SMALLINT, BIGINT, FLOAT, DOUBLE, DATE, ARRAY, MAP ->
                new WireType(Name.valueOf(type.getTypeRoot().name()), 0, 0, children, List.of());
            case INTEGER -> plain(Name.INT);
            case CHAR, VARCHAR -> plain(Name.STRING);
            case BINARY, VARBINARY -> plain(Name.BYTES);
            case DECIMAL -> withPrecision(Name.DECIMAL, type, LogicalTypeChecks.getScale(type));
            case TIME_WITHOUT_TIME_ZONE -> withPrecision(Name.TIME, type, 0);
            case TIMESTAMP_WITHOUT_TIME_ZONE -> withPrecision(Name.TIMESTAMP, type, 0);
            case TIMESTAMP_WITH_LOCAL_TIME_ZONE -> withPrecision(Name.TIMESTAMP_LTZ, type, 0);
            case INTERVAL_DAY_TIME -> plain(Name.INTERVAL_DAY);
            case INTERVAL_YEAR_MONTH -> plain(Name.INTERVAL_MONTH);
            case MULTISET -> new WireType(Name.MAP, 0, 0, List.of(children.get(0), plain(Name.INT)), List.of());
            case ROW, STRUCTURED_TYPE -> new WireType(Name.ROW, 0, 0, children, LogicalTypeChecks.getFieldNames(type));
            case RAW ->
                new WireType(Name.ROW, 0, 0, List.of(plain(Name.BYTES)),
                        List.of(type.copy(true).asSerializableString()));
            default -> throw new UsageException("its type " + type.asSummaryString() + " is not supported");
        };
    }

    private static WireType withPrecision(Name name, LogicalType type, int scale) {
        return new WireType(name, LogicalTypeChecks.getPrecision(type), scale, List.of(), List.of());
    }

    /**
     * Returns Flink's type, after applying {@code nullability} at every level. With {@code hasMultisets}, a map whose
     * values are integers is a MULTISET.
     */
    DataType toFlink(DataTypeFactory factory, UnaryOperator<DataType> nullability, boolean hasMultisets) {
        if (names.size() == 1 && names.get(0).startsWith("RAW('")) {
            return nullability.apply(factory.createDataType(names.get(0)));
        }
        List<DataType> parts =
                children.stream().map(child -> child.toFlink(factory, nullability, hasMultisets)).toList();
        DataType type = switch (name) {
            case NULL -> DataTypes.NULL();
            case BOOLEAN -> DataTypes.BOOLEAN();
            case TINYINT -> DataTypes.TINYINT();
            case SMALLINT -> DataTypes.SMALLINT();
            case INT -> DataTypes.INT();
            case BIGINT -> DataTypes.BIGINT();
            case FLOAT -> DataTypes.FLOAT();
            case DOUBLE -> DataTypes.DOUBLE();
            case DECIMAL -> DataTypes.DECIMAL(precision, scale);
            case STRING -> DataTypes.STRING();
            case BYTES -> DataTypes.BYTES();
            case DATE -> DataTypes.DATE();
            case TIME -> DataTypes.TIME(precision);
            case TIMESTAMP -> DataTypes.TIMESTAMP(precision);
            case TIMESTAMP_LTZ -> DataTypes.TIMESTAMP_LTZ(precision);
            case INTERVAL_DAY -> DataTypes.INTERVAL(DataTypes.SECOND(3));
            case INTERVAL_MONTH -> DataTypes.INTERVAL(DataTypes.MONTH());
            case ARRAY -> DataTypes.ARRAY(parts.get(0));
            case MAP -> hasMultisets && children.get(1).name == Name.INT
                    ? DataTypes.MULTISET(parts.get(0))
                    : DataTypes.MAP(parts.get(0), parts.get(1));
            case ROW -> {
                DataTypes.Field[] fields = new DataTypes.Field[parts.size()];
                Arrays.setAll(fields, index -> DataTypes.FIELD(names.get(index), parts.get(index)));
                yield DataTypes.ROW(fields);
            }
        };
        return name == Name.NULL ? type : nullability.apply(type);
    }

    /** Returns the type of the elements of an array, or of the entries of a map. */
    WireType entries() {
        return name == Name.ARRAY ? children.get(0) : new WireType(Name.ROW, 0, 0, children, List.of("key", "value"));
    }

    int ticksPerMilli() {
        return precision <= 3 ? 1 : precision <= 6 ? 1000 : NANOS_PER_MILLI;
    }

    /** Returns the size of a value of a numeric or temporal type. */
    int width() {
        return switch (name) {
            case TINYINT -> 1;
            case SMALLINT -> 2;
            case INT, FLOAT, DATE, INTERVAL_MONTH -> 4;
            case TIME -> precision <= 3 ? 4 : 8;
            case DECIMAL -> 16;
            default -> 8;
        };
    }
}
