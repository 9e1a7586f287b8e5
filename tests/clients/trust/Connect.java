import java.net.URI;

/** Requests a URL with the JVM's trust store. A rejected certificate throws. */
public class Connect {
    public static void main(String[] urls) throws Exception {
        for (String url : urls) {
            URI.create(url).toURL().openStream().close();
        }
    }
}
