/** The classes through which Quorate's workers call handlers. Handlers do not need them. */
package io.quorate.runner;
