package io.quorate.runner;

import io.quorate.Answer;
import io.quorate.Arguments;
import io.quorate.Check;
import io.quorate.Context;
import io.quorate.Handler;
import io.quorate.Payload;
import io.quorate.PayloadException;
import java.util.List;

/** A loaded handler, with its name and class loader. */
public final class Call {
    private final Handler handler;
    private final String name;
    private final ClassLoader loader;

    Call(Handler handler, String name, ClassLoader loader) {
        this.handler = handler;
        this.name = name;
        this.loader = loader;
    }

    String name() {
        return name;
    }

    ClassLoader loader() {
        return loader;
    }

    /** Runs the handler, and returns its encoded result or null. */
    byte[] run(Context context, byte[] arguments) throws Exception {
        Object value = handler.run(context, Payload.arguments(arguments));
        if (value == null) {
            return null;
        }
        try {
            return Payload.encode(value);
        } catch (PayloadException error) {
            throw new PayloadException("the return value of '" + name + "' cannot be sent: " + error.getMessage());
        }
    }

    /** Asks the handler's check whether the task's effect has happened, and returns the encoded answer and reason. */
    byte[] check(Context context, byte[] arguments) {
        Answer answer = Answer.UNKNOWN;
        String why = "the check could not tell";
        try {
            answer = ((Check) handler).check(context, Payload.arguments(arguments));
            why = answer == Answer.UNKNOWN ? why : "";
        } catch (Exception error) {
            // The message is left out, because database drivers may include passwords in it.
            why = "the check failed: " + error.getClass().getName();
        }
        String text = answer == null ? "unknown" : answer.name().toLowerCase(java.util.Locale.ROOT).replace('_', ' ');
        return Payload.encode(List.of(text, why));
    }
}
