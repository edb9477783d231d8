package weir.worker;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.ByteBuffer;
import java.util.Collections;
import java.util.Enumeration;
import java.util.List;

/** Looks for classes and resources in the jars of a job first, like Flink's loader, which cannot be extended. */
final class JarLoader extends URLClassLoader {
    private static final int MAJOR_VERSION_OFFSET = 6;
    /** The version of Java 17's class files, which every supported release of Flink can parse. */
    private static final short PARSABLE_MAJOR_VERSION = 61;

    static {
        registerAsParallelCapable();
    }

    private final List<String> parentFirstPrefixes;

    JarLoader(URL[] jars, List<String> parentFirstPrefixes) {
        super(jars, JarLoader.class.getClassLoader());
        this.parentFirstPrefixes = parentFirstPrefixes;
    }

    @Override
    protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
        synchronized (getClassLoadingLock(name)) {
            if (findLoadedClass(name) != null || parentFirstPrefixes.stream().anyMatch(name::startsWith)) {
                return super.loadClass(name, resolve);
            }
            try {
                return findClass(name);
            } catch (ClassNotFoundException notInJars) {
                return super.loadClass(name, resolve);
            }
        }
    }

    @Override
    public URL getResource(String name) {
        URL own = findResource(name);
        return own != null ? own : getParent().getResource(name);
    }

    @Override
    public Enumeration<URL> getResources(String name) throws IOException {
        List<URL> urls = Collections.list(findResources(name));
        urls.addAll(Collections.list(getParent().getResources(name)));
        return Collections.enumeration(urls);
    }

    /**
     * Gives a class file a version that Flink accepts. Flink reads the names of parameters from it, with a parser that
     * rejects the files of any newer JDK, although they store these names in the same way.
     */
    @Override
    public InputStream getResourceAsStream(String name) {
        InputStream resource = super.getResourceAsStream(name);
        if (resource == null || !name.endsWith(".class")) {
            return resource;
        }
        try (resource) {
            ByteBuffer file = ByteBuffer.wrap(resource.readAllBytes());
            boolean hasVersion = file.limit() >= MAJOR_VERSION_OFFSET + Short.BYTES;
            if (hasVersion && file.getShort(MAJOR_VERSION_OFFSET) > PARSABLE_MAJOR_VERSION) {
                file.putShort(MAJOR_VERSION_OFFSET, PARSABLE_MAJOR_VERSION);
            }
            return new ByteArrayInputStream(file.array());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
