package weir.worker;

import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.BiPredicate;
import java.util.stream.IntStream;

/** Calls the overload of a method that a Java compiler would choose. */
final class Invoker {
    /** The numeric primitives. Each widens to the later ones. */
    private static final List<Class<?>> NUMBERS =
            List.of(byte.class, short.class, int.class, long.class, float.class, double.class);

    private final MethodHandle handle;
    private final int[] primitivePositions;

    private Invoker(Object target, Overload overload) {
        List<Class<?>> parameters = overload.parameters();
        int count = parameters.size();
        primitivePositions = IntStream.range(0, count).filter(index -> parameters.get(index).isPrimitive()).toArray();
        Method method = overload.method();
        method.setAccessible(true);
        MethodHandle direct;
        try {
            direct = MethodHandles.lookup().unreflect(method).asFixedArity();
        } catch (IllegalAccessException error) {
            throw new UsageException("its method " + method.getName() + " is not accessible", error);
        }
        if (!Modifier.isStatic(method.getModifiers())) {
            direct = direct.bindTo(target);
        }
        if (overload.collectsVarargs()) {
            direct = direct.asCollector(direct.type().lastParameterType(), count - method.getParameterCount() + 1);
        }
        handle = direct.asType(MethodType.genericMethodType(count)).asSpreader(Object[].class, count);
    }

    static Optional<Invoker> find(Object target, String name, List<Class<?>> arguments) {
        Overload best = null;
        for (Overload overload : overloads(target.getClass(), name, arguments.size())) {
            if (overload.accepts(arguments, Invoker::isConvertible)
                    && (best == null || overload.isBetterThan(best, arguments))) {
                best = overload;
            }
        }
        return Optional.ofNullable(best).map(overload -> new Invoker(target, overload));
    }

    Object invoke(Object[] arguments) throws Throwable {
        for (int position : primitivePositions) {
            if (arguments[position] == null) {
                throw new UsageException("a NULL was passed to a parameter of a primitive type");
            }
        }
        return handle.invokeExact(arguments);
    }

    private static List<Overload> overloads(Class<?> owner, String name, int count) {
        List<Overload> overloads = new ArrayList<>();
        Method[] methods = owner.getMethods();
        // The JVM's order is unspecified, but every worker must resolve a tie in the same way.
        Arrays.sort(methods, Comparator.comparing(Method::toString));
        for (Method method : methods) {
            if (!method.getName().equals(name)) {
                continue;
            }
            List<Class<?>> declared = List.of(method.getParameterTypes());
            if (declared.size() == count) {
                overloads.add(new Overload(method, declared, false));
            }
            int fixed = declared.size() - 1;
            if (method.isVarArgs() && fixed <= count) {
                List<Class<?>> expanded = new ArrayList<>(declared.subList(0, fixed));
                expanded.addAll(Collections.nCopies(count - fixed, declared.get(fixed).getComponentType()));
                overloads.add(new Overload(method, expanded, true));
            }
        }
        return overloads;
    }

    private static boolean isSubtype(Class<?> from, Class<?> to) {
        return to.isAssignableFrom(from) || NUMBERS.contains(from) && NUMBERS.indexOf(from) < NUMBERS.indexOf(to);
    }

    private static boolean isConvertible(Class<?> from, Class<?> to) {
        MethodType holder = MethodType.methodType(from);
        return isSubtype(holder.wrap().returnType(), to) || isSubtype(holder.unwrap().returnType(), to);
    }

    /** A method with one parameter class for each argument. */
    private record Overload(Method method, List<Class<?>> parameters, boolean collectsVarargs) {
        boolean accepts(List<Class<?>> arguments, BiPredicate<Class<?>, Class<?>> fits) {
            return IntStream.range(0, arguments.size())
                    .allMatch(index -> fits.test(arguments.get(index), parameters.get(index)));
        }

        boolean isBetterThan(Overload other, List<Class<?>> arguments) {
            int order = Integer.compare(phase(arguments), other.phase(arguments));
            return order == 0 ? other.accepts(parameters, Invoker::isSubtype) : order < 0;
        }

        /** Java first tries subtyping, then boxing, and then variable arity. */
        private int phase(List<Class<?>> arguments) {
            return collectsVarargs ? 3 : accepts(arguments, Invoker::isSubtype) ? 1 : 2;
        }
    }
}
