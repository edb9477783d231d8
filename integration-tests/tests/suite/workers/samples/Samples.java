import java.math.BigDecimal;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.flink.table.annotation.DataTypeHint;
import org.apache.flink.table.annotation.FunctionHint;
import org.apache.flink.table.annotation.InputGroup;
import org.apache.flink.table.api.dataview.ListView;
import org.apache.flink.table.api.dataview.MapView;
import org.apache.flink.table.functions.AggregateFunction;
import org.apache.flink.table.functions.FunctionContext;
import org.apache.flink.table.functions.ScalarFunction;
import org.apache.flink.table.functions.TableFunction;
import org.apache.flink.types.Row;

/** Functions that exercise Flink's type inference and conversions. */
public class Samples {
    public static class Person {
        public String name;
        public int age;
    }

    public static class Next extends ScalarFunction {
        public int eval(int value) {
            return value + 1;
        }

        public Long eval(Long value) {
            return value == null ? null : value + 2;
        }

        public Boolean eval(Boolean value) {
            return !value;
        }

        public String eval(String text, Integer... numbers) {
            return text + Arrays.toString(numbers);
        }

        public LocalDate eval(LocalDate date) {
            return date.plusDays(1);
        }

        public @DataTypeHint("TIME(0)") LocalTime eval(@DataTypeHint("TIME(0)") LocalTime time, Integer hours) {
            return time.plusHours(hours);
        }

        public byte[] eval(byte[] bytes) {
            return Arrays.copyOf(bytes, 1);
        }

        public Map<String, List<Double>> eval(String[] keys) {
            return Map.of(keys[0], Arrays.asList(0.5, null));
        }

        public int[] eval(Map<String, Integer> map) {
            return new int[] {map.size(), map.get("k")};
        }

        public Person eval(Person person) {
            return person;
        }
    }

    public static class Hinted extends ScalarFunction {
        public @DataTypeHint("DECIMAL(30, 1)") BigDecimal eval(@DataTypeHint("DECIMAL(30, 2)") BigDecimal value) {
            return value.negate();
        }

        public @DataTypeHint("TIMESTAMP(3)") LocalDateTime eval(LocalDateTime time, Instant offset) {
            return time.plusSeconds(offset.getEpochSecond());
        }
    }

    public static class Describe extends ScalarFunction {
        private transient String prefix;

        @Override
        public void open(FunctionContext context) {
            context.getMetricGroup().counter("opened").inc();
            prefix = context.getJobParameter("prefix", "unset");
        }

        public String eval(@DataTypeHint(inputGroup = InputGroup.ANY) Object value) {
            System.out.println("called");
            return prefix + " " + (value == null ? null : value.getClass().getSimpleName());
        }
    }

    @FunctionHint(output = @DataTypeHint("ROW<word STRING, letters INT>"))
    public static class Split extends TableFunction<Row> {
        public void eval(String text) {
            Row reused = new Row(2);
            for (String word : text == null ? new String[0] : text.split(" ")) {
                reused.setField(0, word);
                reused.setField(1, word.length());
                collect(reused);
            }
            collect(null);
        }
    }

    public static class Once extends TableFunction<String> {
        public void eval(String text) {
            collect(text);
        }
    }

    public static class Tally {
        public MapView<Long, Integer> counts = new MapView<>();
        public ListView<Long> history = new ListView<>();
        public long total;
    }

    public static class DistinctSum extends AggregateFunction<Long, Tally> {
        @Override
        public Tally createAccumulator() {
            return new Tally();
        }

        public void accumulate(Tally tally, Long value) throws Exception {
            change(tally, value, 1);
        }

        public void retract(Tally tally, Long value) throws Exception {
            change(tally, value, -1);
        }

        @Override
        public Long getValue(Tally tally) {
            return tally.total;
        }

        private static void change(Tally tally, Long value, int difference) throws Exception {
            int before = tally.counts.contains(value) ? tally.counts.get(value) : 0;
            tally.counts.put(value, before + difference);
            tally.history.add(value);
            tally.total += value * (Integer.signum(before + difference) - Integer.signum(before));
        }
    }
}
