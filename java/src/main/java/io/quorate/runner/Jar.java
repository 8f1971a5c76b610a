package io.quorate.runner;

import io.quorate.Check;
import io.quorate.Handler;
import io.quorate.Options;
import io.quorate.Payload;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Constructor;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Modifier;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;

/**
 * A jar of handlers. Each jar has its own class loader, so two jars can use different versions of a library.
 *
 * <p>Only classes that refer to this API are loaded in the search for handlers, which keeps large jars cheap.
 */
public final class Jar {
    private static final byte[] API_PACKAGE = "io/quorate/".getBytes(StandardCharsets.US_ASCII);

    private final Path path;
    private final ClassLoader loader;
    private final List<Handler> handlers = new ArrayList<>();

    /** Loads the handlers. If a class cannot be used, the exception names it and gives the reason. */
    public Jar(String path) throws IOException {
        this.path = Path.of(path);
        URL[] urls = {this.path.toUri().toURL()};
        loader = new URLClassLoader(this.path.getFileName().toString(), urls, Jar.class.getClassLoader());
        Thread.currentThread().setContextClassLoader(loader);
        for (String name : candidates()) {
            Class<?> candidate = load(name);
            int modifiers = candidate.getModifiers();
            if (Handler.class.isAssignableFrom(candidate) && !Modifier.isAbstract(modifiers)) {
                handlers.add(instantiate(candidate));
            }
        }
    }

    /** Returns the encoded list of the handlers' options. */
    public byte[] declared() {
        List<Map<String, Object>> all = new ArrayList<>();
        for (Handler handler : handlers) {
            all.add(declaration(handler));
        }
        return Payload.encode(all);
    }

    /** Returns the handler at this index of {@link #declared}, as a {@link Call} with the given name. */
    public Call call(int index, String name) {
        return new Call(handlers.get(index), name, loader);
    }

    /** Returns the sorted names of the jar's classes that refer to this API, without loading them. */
    private List<String> candidates() throws IOException {
        List<String> names = new ArrayList<>();
        try (JarFile jar = new JarFile(path.toFile())) {
            for (JarEntry entry : Collections.list(jar.entries())) {
                String file = entry.getName();
                if (file.endsWith(".class") && !file.startsWith("META-INF/") && !file.startsWith("io/quorate/")) {
                    try (InputStream in = jar.getInputStream(entry)) {
                        if (refersToApi(in.readAllBytes())) {
                            names.add(file.substring(0, file.length() - ".class".length()).replace('/', '.'));
                        }
                    }
                }
            }
        }
        Collections.sort(names);
        return names;
    }

    /** Returns whether a class file contains the name of this API's package. */
    private static boolean refersToApi(byte[] bytes) {
        for (int at = 0; at <= bytes.length - API_PACKAGE.length; at++) {
            int same = 0;
            while (same < API_PACKAGE.length && bytes[at + same] == API_PACKAGE[same]) {
                same++;
            }
            if (same == API_PACKAGE.length) {
                return true;
            }
        }
        return false;
    }

    private Class<?> load(String name) {
        try {
            return Class.forName(name, false, loader);
        } catch (ClassNotFoundException | LinkageError error) {
            throw new IllegalArgumentException("class " + name + " cannot be loaded: " + error, error);
        }
    }

    private static Handler instantiate(Class<?> type) {
        try {
            Constructor<?> constructor = type.getDeclaredConstructor();
            constructor.setAccessible(true);
            return (Handler) constructor.newInstance();
        } catch (NoSuchMethodException error) {
            throw new IllegalArgumentException(type.getName() + " needs a constructor without parameters", error);
        } catch (InvocationTargetException error) {
            throw new IllegalArgumentException(
                    type.getName() + " cannot be instantiated: " + error.getCause(), error.getCause());
        } catch (ReflectiveOperationException | RuntimeException error) {
            throw new IllegalArgumentException(type.getName() + " cannot be instantiated: " + error, error);
        }
    }

    private static Map<String, Object> declaration(Handler handler) {
        Class<?> type = handler.getClass();
        Map<String, Object> declared = new LinkedHashMap<>();
        declared.put("name", type.getSimpleName());
        declared.put("has_check", handler instanceof Check);
        Options options = type.getAnnotation(Options.class);
        if (options != null) {
            put(declared, "name", options.name());
            put(declared, "lane", options.lane());
            put(declared, "guarantee", options.guarantee());
            put(declared, "version", options.version());
            put(declared, "timeout_s", options.timeoutS());
            put(declared, "max_running", options.maxRunning());
            put(declared, "max_attempts", options.maxAttempts());
            declared.put("isolate", options.isolate());
            declared.put("is_fencing", options.isFencing());
            declared.put("settle_s", options.settleS());
            declared.put("check_timeout_s", options.checkTimeoutS());
            declared.put("check_when", options.checkWhen());
        }
        return declared;
    }

    /** Adds an option unless it is zero or empty, which means "not set". */
    private static void put(Map<String, Object> declared, String name, Object value) {
        boolean isUnset = value instanceof Number number ? number.doubleValue() == 0 : value.equals("");
        if (!isUnset) {
            declared.put(name, value);
        }
    }
}
