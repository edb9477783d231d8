package weir.worker;

import java.math.BigDecimal;
import java.time.Duration;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.util.HexFormat;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;

/** The literal arguments of a call. The job stores those that type inference examines, so that it can be repeated. */
final class Literals {
    /** The distance from an argument's position to the entry which shows that it can be NULL. */
    private static final int NULLABLE_OFFSET = 1 << 16;

    private final JsonNode strings;
    private final Set<Integer> used = new TreeSet<>();

    Literals(JsonNode strings) {
        this.strings = strings;
    }

    Set<Integer> used() {
        return used;
    }

    boolean isNullable(int position) {
        return strings.has(Integer.toString(position + NULLABLE_OFFSET));
    }

    Optional<String> string(int position) {
        used.add(position);
        return Optional.ofNullable(strings.get(Integer.toString(position))).map(JsonNode::asText);
    }

    /** Returns the value of an argument if it is a literal that {@code wanted} can represent. */
    <T> Optional<T> value(int position, WireType type, Class<T> wanted) {
        return string(position)
                .flatMap(string -> representations(string, type).filter(wanted::isInstance).findFirst())
                .map(wanted::cast);
    }

    private static Stream<Object> representations(String string, WireType type) {
        return switch (type.name()) {
            case TINYINT, SMALLINT, INT, BIGINT, FLOAT, DOUBLE, DECIMAL -> {
                BigDecimal number = new BigDecimal(string);
                yield Stream.of(number, number.byteValue(), number.shortValue(), number.intValue(), number.longValue(),
                        number.floatValue(), number.doubleValue());
            }
            case STRING -> Stream.of(string);
            case BOOLEAN -> Stream.of(Boolean.valueOf(string));
            case BYTES -> Stream.of((Object) HexFormat.of().parseHex(string));
            case DATE -> Stream.of(LocalDate.parse(string));
            case TIME -> Stream.of(LocalTime.parse(string));
            case TIMESTAMP -> Stream.of(LocalDateTime.parse(string));
            case INTERVAL_DAY -> Stream.of(Duration.parse(string));
            default -> Stream.empty();
        };
    }
}
