import java.io.File;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.functions.source.legacy.SourceFunction;

/** A Flink job with checkpoints. It finishes when the file in its argument exists. */
public class Job {
    public static void main(String[] args) throws Exception {
        var environment = StreamExecutionEnvironment.getExecutionEnvironment();
        environment.enableCheckpointing(1000);
        environment.addSource(new Ticks(new File(args[0]))).sinkTo(new DiscardingSink<>());
        environment.execute("ticks");
    }

    static class Ticks implements SourceFunction<Long> {
        final File end;
        volatile boolean isCancelled;

        Ticks(File end) {
            this.end = end;
        }

        @Override
        public void run(SourceContext<Long> context) throws InterruptedException {
            for (long tick = 0; !isCancelled && !end.exists(); tick++) {
                synchronized (context.getCheckpointLock()) {
                    context.collect(tick);
                }
                Thread.sleep(100);
            }
        }

        @Override
        public void cancel() {
            isCancelled = true;
        }
    }
}
