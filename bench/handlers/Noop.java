package bench;

import io.quorate.Arguments;
import io.quorate.Context;
import io.quorate.Handler;
import io.quorate.Options;

/** The task that costs nothing. */
@Options(name = "noop", lane = "cpu-short")
public final class Noop implements Handler {
    @Override
    public Object run(Context context, Arguments arguments) {
        return null;
    }
}
