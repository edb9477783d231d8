package weir.worker;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.table.api.ValidationException;
import org.apache.flink.table.functions.AggregateFunction;
import org.apache.flink.table.functions.AsyncScalarFunction;
import org.apache.flink.table.functions.UserDefinedFunction;

/** The process that runs Java functions. It answers requests until the server closes the pipe or a function fails. */
public final class Main {
    private static final int TRACE_CHARACTERS_MAX = 50_000;

    private final Channel channel;
    private final Map<Integer, Call> calls = new HashMap<>();
    private final List<UserDefinedFunction> openFunctions = new ArrayList<>();
    private FunctionLoader loader;

    private Main(Channel channel) {
        this.channel = channel;
    }

    public static void main(String[] arguments) throws Exception {
        Main worker = new Main(new Channel());
        try {
            worker.serve();
        } catch (Throwable error) {
            worker.channel.send(describe(error));
        } finally {
            worker.closeFunctions();
            // Threads that a function has started must not keep the worker alive.
            System.exit(0);
        }
    }

    private void serve() throws Throwable {
        ColumnWriter results = new ColumnWriter();
        for (Channel.Request request = channel.receive(); request != null; request = channel.receive()) {
            JsonNode header = request.header();
            switch (header.get("request").asText()) {
                case "describe" -> {
                    List<Map<String, ?>> parameters = loader(header).parameters(header.get("function"));
                    channel.send(Map.of("response", "parameters", "parameters", parameters));
                }
                case "resolve" -> channel.send(loader(header).load(header.get("function")).toResponse());
                case "finish" -> {
                    ((EvalCall) calls.get(header.get("id").asInt())).finish(results);
                    channel.sendResults(results.finish());
                }
                case "open" -> {
                    open(header);
                    channel.send(Map.of("response", "done"));
                }
                case "try_evaluate" -> {
                    try {
                        calls.get(header.get("id").asInt()).apply(header, new ColumnReader(request.body()), results);
                    } catch (Exception error) {
                        // The writer may hold a part of the column.
                        results = new ColumnWriter();
                        Map<String, Object> response = new HashMap<>(describe(error));
                        response.put("response", "rejected");
                        channel.send(response);
                        continue;
                    }
                    channel.sendResults(results.finish());
                }
                default -> {
                    calls.get(header.get("id").asInt()).apply(header, new ColumnReader(request.body()), results);
                    channel.sendResults(results.finish());
                }
            }
        }
    }

    private FunctionLoader loader(JsonNode header) throws Exception {
        // All functions of a worker have the same jars.
        if (loader == null) {
            loader = new FunctionLoader(header.get("function").get("files"));
        }
        return loader;
    }

    private void open(JsonNode header) throws Exception {
        Signature signature = loader(header).load(header.get("function"));
        WireType result = WireType.parse(header.get("result"));
        UserDefinedFunction function = signature.function();
        Call call;
        if (function instanceof AggregateFunction) {
            call = new AggregateCall(signature, result, channel);
        } else if (function instanceof AsyncScalarFunction) {
            call = new AsyncCall(signature, result, channel, header.get("async_options"));
        } else {
            call = new EvalCall(signature, result, channel);
        }
        function.open(new WorkerContext(header.get("parameters")));
        openFunctions.add(function);
        calls.put(header.get("id").asInt(), call);
    }

    private void closeFunctions() {
        for (UserDefinedFunction function : openFunctions) {
            try {
                function.close();
            } catch (Exception error) {
                error.printStackTrace();
            }
        }
    }

    /** Returns an error response, whose stack trace omits the worker's own frames. */
    private static Map<String, ?> describe(Throwable error) {
        if (error instanceof UsageException) {
            List<String> causes = new ArrayList<>();
            for (Throwable cause = error.getCause(); cause != null; cause = cause.getCause()) {
                causes.add(cause instanceof ValidationException ? cause.getMessage() : cause.toString());
            }
            return errorResponse(error.getMessage(), String.join("\n", causes), false);
        }
        error.setStackTrace(Arrays.stream(error.getStackTrace())
                .filter(frame -> !frame.getClassName().startsWith(Main.class.getPackageName()))
                .toArray(StackTraceElement[]::new));
        StringWriter trace = new StringWriter();
        error.printStackTrace(new PrintWriter(trace));
        return errorResponse(error.getClass().getName() + " was thrown", trace.toString(), true);
    }

    private static Map<String, ?> errorResponse(String message, String detail, boolean isException) {
        Map<String, Object> response =
                new HashMap<>(Map.of("response", "error", "message", message, "is_exception", isException));
        if (!detail.isEmpty()) {
            response.put("detail", detail.substring(0, Math.min(detail.length(), TRACE_CHARACTERS_MAX)));
        }
        return response;
    }
}
