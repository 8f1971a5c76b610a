/**
 * The API for Quorate handlers in Java.
 *
 * <p>Implement {@link io.quorate.Handler}, optionally annotate the class with {@link io.quorate.Options}, and pass the
 * jar to a node: {@code quorate node --java app.jar}.
 */
package io.quorate;
