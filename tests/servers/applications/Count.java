import java.util.List;
import org.apache.spark.SparkConf;
import org.apache.spark.api.java.JavaSparkContext;

/** A Spark job that counts on an executor. The argument is the masters' URL. */
public class Count {
    public static void main(String[] arguments) {
        SparkConf settings = new SparkConf().setMaster(arguments[0]).setAppName("count");
        try (JavaSparkContext spark = new JavaSparkContext(settings)) {
            System.out.println("counted " + spark.parallelize(List.of(1, 2, 3), 1).count());
        }
    }
}
