package io.quorate;

import java.util.List;
import java.util.Map;

/**
 * The arguments of a task. A caller may pass each argument by position or by name, so a handler gives both:
 * {@code get(0, "order", String.class)}.
 *
 * <p>Integers arrive as {@link Long}. They are converted to {@code Integer}, {@code Double}, {@code BigInteger} or
 * {@code BigDecimal} on request, if the conversion is exact.
 */
public final class Arguments {
    private final List<Object> positional;
    private final Map<Object, Object> named;

    /** Creates the arguments from values that {@link Payload} has decoded. */
    public Arguments(List<Object> positional, Map<Object, Object> named) {
        this.positional = positional;
        this.named = named;
    }

    /** Returns the positional arguments, in order. */
    public List<Object> positional() {
        return positional;
    }

    /** Returns the named arguments. */
    public Map<Object, Object> named() {
        return named;
    }

    /** Returns whether the argument was passed, by position or by name. */
    public boolean has(int index, String name) {
        return index < positional.size() || named.containsKey(name);
    }

    /** Returns an argument. Throws {@link PayloadException} if it is missing or has another type. */
    public <T> T get(int index, String name, Class<T> type) {
        if (!has(index, name)) {
            throw new PayloadException("the argument '" + name + "' is missing");
        }
        Object value = index < positional.size() ? positional.get(index) : named.get(name);
        return Payload.as(value, type, name);
    }

    /** Returns an argument, or {@code otherwise} if it was not passed. */
    public <T> T get(int index, String name, Class<T> type, T otherwise) {
        return has(index, name) ? get(index, name, type) : otherwise;
    }
}
