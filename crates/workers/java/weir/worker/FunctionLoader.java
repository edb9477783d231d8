package weir.worker;

import java.lang.reflect.Constructor;
import java.net.MalformedURLException;
import java.net.URL;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.CoreOptions;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.table.api.ValidationException;
import org.apache.flink.table.catalog.DataTypeFactory;
import org.apache.flink.table.functions.AggregateFunction;
import org.apache.flink.table.functions.AsyncScalarFunction;
import org.apache.flink.table.functions.FunctionDefinition;
import org.apache.flink.table.functions.ScalarFunction;
import org.apache.flink.table.functions.TableFunction;
import org.apache.flink.table.functions.UserDefinedFunction;
import org.apache.flink.table.functions.UserDefinedFunctionHelper;
import org.apache.flink.table.types.DataType;
import org.apache.flink.table.types.inference.CallContext;
import org.apache.flink.table.types.inference.TypeInference;
import org.apache.flink.table.types.inference.TypeInferenceUtil;

/** Loads functions from a list of jars, and infers their signatures with Flink's rules. */
final class FunctionLoader {
    private final ClassLoader classLoader;
    private final DataTypeFactory typeFactory;

    FunctionLoader(JsonNode jars) throws MalformedURLException, ReflectiveOperationException {
        URL[] urls = new URL[jars.size()];
        for (int index = 0; index < urls.length; index++) {
            urls[index] = Path.of(jars.get(index).asText()).toUri().toURL();
        }
        Configuration defaults = new Configuration();
        classLoader = new JarLoader(urls, List.of(CoreOptions.getParentFirstLoaderPatterns(defaults)));
        Thread.currentThread().setContextClassLoader(classLoader);
        // The public way to this factory is a table environment, which would load Flink's planner.
        Constructor<?> factory = Class.forName(DataTypeFactory.class.getName() + "Impl").getDeclaredConstructors()[0];
        factory.setAccessible(true);
        typeFactory = (DataTypeFactory) factory.newInstance(classLoader, defaults, null);
    }

    /** Returns the name of each parameter and whether it is optional, if the function has a single list of them. */
    // Flink 1 lacks the successor of these methods.
    @SuppressWarnings("deprecation")
    List<Map<String, ?>> parameters(JsonNode definition) {
        TypeInference inference = instantiate(definition).inference();
        List<String> names = inference.getNamedArguments().orElse(List.of());
        List<Boolean> optional = inference.getOptionalArguments().orElse(List.of());
        List<Map<String, ?>> parameters = new ArrayList<>();
        for (int index = 0; index < names.size(); index++) {
            boolean isOptional = index < optional.size() && optional.get(index);
            parameters.add(Map.of("name", names.get(index), "is_optional", isOptional));
        }
        return parameters;
    }

    Signature load(JsonNode definition) {
        Instance instance = instantiate(definition);
        List<WireType> given = WireType.parseAll(definition.get("arguments"));
        Literals literals = new Literals(definition.get("literals"));
        String name = definition.get("name").asText();
        CallSite site = new CallSite(typeFactory, name, instance.function(), given, literals, List.of());
        try {
            return chooseOverload(instance.inference(), site, false);
        } catch (ValidationException error) {
            try {
                // The server represents a MULTISET as a MAP with counts.
                return chooseOverload(instance.inference(), site, true);
            } catch (ValidationException ignored) {
                throw new UsageException("the call matches none of its signatures", error);
            }
        }
    }

    private record Instance(UserDefinedFunction function, TypeInference inference) {}

    private Instance instantiate(JsonNode definition) {
        String identifier = definition.get("identifier").asText();
        try {
            UserDefinedFunction function = UserDefinedFunctionHelper.instantiateFunction(functionClass(identifier));
            return new Instance(function, function.getTypeInference(typeFactory));
        } catch (ValidationException error) {
            throw new UsageException("class " + identifier + " is not a valid function", error);
        }
    }

    private Class<?> functionClass(String name) {
        Class<?> found;
        try {
            found = Class.forName(name, false, classLoader);
        } catch (ClassNotFoundException error) {
            throw new UsageException("class " + name + " is in none of the jars of ADD JAR and USING JAR");
        }
        List<Class<?>> kinds =
                List.of(ScalarFunction.class, AsyncScalarFunction.class, TableFunction.class, AggregateFunction.class);
        if (kinds.stream().noneMatch(kind -> kind.isAssignableFrom(found))) {
            throw new UsageException(
                    "class " + name + " is not a ScalarFunction, AsyncScalarFunction, TableFunction or "
                            + "AggregateFunction");
        }
        return found;
    }

    /**
     * Chooses the SQL types of the overload that fits the nullability of the arguments, or else of the one for arguments
     * that cannot be NULL. Then lets as many of them be NULL as is possible with those types.
     */
    private Signature chooseOverload(TypeInference inference, CallSite site, boolean hasMultisets) {
        Function<UnaryOperator<DataType>, List<DataType>> flinkTypes = nullability ->
                site.given().stream().map(type -> type.toFlink(typeFactory, nullability, hasMultisets)).toList();
        CallSite strict = site.withTypes(flinkTypes.apply(DataType::notNull));
        List<WireType> expected = infer(inference, strict).expectedTypes();
        List<DataType> nullable = flinkTypes.apply(DataType::nullable);
        List<DataType> declared = new ArrayList<>(strict.types());
        for (int index = 0; index < declared.size(); index++) {
            if (site.literals().isNullable(index)) {
                declared.set(index, nullable.get(index));
            }
        }
        expected = expectedTypes(inference, strict.withTypes(declared)).orElse(expected);
        if (takes(inference, strict.withTypes(nullable), expected)) {
            return infer(inference, strict.withTypes(nullable));
        }
        boolean fitsDeclared = takes(inference, strict.withTypes(declared), expected);
        List<DataType> start = fitsDeclared ? declared : strict.types();
        List<DataType> types = new ArrayList<>(start);
        for (int index = 0; index < types.size(); index++) {
            types.set(index, nullable.get(index));
            if (!takes(inference, strict.withTypes(types), expected)) {
                types.set(index, start.get(index));
            }
        }
        return infer(inference, strict.withTypes(types));
    }

    private static boolean takes(TypeInference inference, CallSite site, List<WireType> expected) {
        return expectedTypes(inference, site).filter(expected::equals).isPresent();
    }

    private static Optional<List<WireType>> expectedTypes(TypeInference inference, CallSite site) {
        try {
            return Optional.of(infer(inference, site).expectedTypes());
        } catch (ValidationException error) {
            return Optional.empty();
        }
    }

    // Flink 1 lacks the successor of getAccumulatorTypeStrategy.
    @SuppressWarnings("deprecation")
    private static Signature infer(TypeInference inference, CallSite site) {
        TypeInferenceUtil.Result types = TypeInferenceUtil.runTypeInference(inference, site, null);
        List<DataType> parameters = types.getExpectedArgumentTypes();
        DataType accumulator = inference.getAccumulatorTypeStrategy()
                .flatMap(strategy -> strategy.inferType(site.withTypes(parameters)))
                .orElse(types.getOutputDataType());
        return new Signature(
                site.function(), site.given(), site.literals(), parameters, types.getOutputDataType(), accumulator);
    }

    /** Describes a call to Flink's type inference. */
    private record CallSite(
            DataTypeFactory factory,
            String name,
            UserDefinedFunction function,
            List<WireType> given,
            Literals literals,
            List<DataType> types)
            implements CallContext {
        CallSite withTypes(List<DataType> castTypes) {
            return new CallSite(factory, name, function, given, literals, castTypes);
        }

        @Override
        public DataTypeFactory getDataTypeFactory() {
            return factory;
        }

        @Override
        public FunctionDefinition getFunctionDefinition() {
            return function;
        }

        @Override
        public boolean isArgumentLiteral(int position) {
            return isArgumentNull(position) || literals.string(position).isPresent();
        }

        @Override
        public boolean isArgumentNull(int position) {
            return given.get(position).name() == WireType.Name.NULL;
        }

        @Override
        public <T> Optional<T> getArgumentValue(int position, Class<T> type) {
            return literals.value(position, given.get(position), type);
        }

        @Override
        public String getName() {
            return name;
        }

        @Override
        public List<DataType> getArgumentDataTypes() {
            return types;
        }

        @Override
        public Optional<DataType> getOutputDataType() {
            return Optional.empty();
        }

        @Override
        public boolean isGroupedAggregation() {
            return function instanceof AggregateFunction;
        }
    }
}
