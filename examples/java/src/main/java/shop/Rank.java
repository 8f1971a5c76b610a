package shop;

import io.quorate.Arguments;
import io.quorate.Context;
import io.quorate.Handler;
import io.quorate.Options;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.apache.lucene.analysis.standard.StandardAnalyzer;
import org.apache.lucene.document.Document;
import org.apache.lucene.document.Field;
import org.apache.lucene.document.StoredField;
import org.apache.lucene.document.TextField;
import org.apache.lucene.index.DirectoryReader;
import org.apache.lucene.index.IndexWriter;
import org.apache.lucene.index.IndexWriterConfig;
import org.apache.lucene.search.IndexSearcher;
import org.apache.lucene.search.Query;
import org.apache.lucene.search.ScoreDoc;
import org.apache.lucene.store.ByteBuffersDirectory;
import org.apache.lucene.util.QueryBuilder;

/** Returns the indexes of the matching texts, best first: {@code client.submit("rank", "late parcels", texts)}. */
@Options(name = "rank", timeoutS = 30)
public final class Rank implements Handler {
    @Override
    public Object run(Context context, Arguments arguments) throws IOException {
        String words = arguments.get(0, "words", String.class);
        List<?> texts = arguments.get(1, "texts", List.class);
        StandardAnalyzer analyzer = new StandardAnalyzer();
        try (ByteBuffersDirectory index = new ByteBuffersDirectory()) {
            try (IndexWriter writer = new IndexWriter(index, new IndexWriterConfig(analyzer))) {
                for (int number = 0; number < texts.size(); number++) {
                    Document document = new Document();
                    document.add(new TextField("text", (String) texts.get(number), Field.Store.NO));
                    document.add(new StoredField("number", number));
                    writer.addDocument(document);
                }
            }
            Query query = new QueryBuilder(analyzer).createBooleanQuery("text", words);
            context.logger().info(() -> texts.size() + " texts, asked for " + query);
            List<Integer> found = new ArrayList<>();
            if (query != null) {
                try (DirectoryReader reader = DirectoryReader.open(index)) {
                    IndexSearcher searcher = new IndexSearcher(reader);
                    for (ScoreDoc hit : searcher.search(query, Math.max(1, texts.size())).scoreDocs) {
                        Document document = searcher.storedFields().document(hit.doc);
                        found.add(document.getField("number").numericValue().intValue());
                    }
                }
            }
            return found;
        }
    }
}
