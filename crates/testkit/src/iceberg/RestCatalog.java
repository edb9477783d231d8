// Apache Iceberg's REST catalog for tests. At /java, it also reads and changes tables with the Java library, and
// fails commits on request. mod.rs has the requests.

import com.fasterxml.jackson.databind.ObjectMapper;
import jakarta.servlet.DispatcherType;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.Writer;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.iceberg.Schema;
import org.apache.iceberg.Table;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.GenericFileWriterFactory;
import org.apache.iceberg.data.GenericRecord;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.encryption.EncryptedFiles;
import org.apache.iceberg.encryption.EncryptedOutputFile;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.apache.iceberg.types.Conversions;
import org.apache.iceberg.types.Types;
import org.eclipse.jetty.ee10.servlet.FilterHolder;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/** Usage: RestCatalog PORT KEY=VALUE... */
public final class RestCatalog {
  private static final JdbcCatalog CATALOG = new JdbcCatalog();
  private static final AtomicInteger COMMITS = new AtomicInteger();
  private static volatile String fault = "";

  private RestCatalog() {}

  public static void main(String[] arguments) throws Exception {
    var properties = new HashMap<String, String>();
    for (var argument : List.of(arguments).subList(1, arguments.length)) {
      var parts = argument.split("=", 2);
      properties.put(parts[0], parts[1]);
    }
    CATALOG.setConf(new org.apache.hadoop.conf.Configuration());
    CATALOG.initialize("test", properties);
    var context = new ServletContextHandler();
    context.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(CATALOG))), "/*");
    context.addServlet(new ServletHolder(new Commands()), "/java");
    context.addFilter(new FilterHolder(faults()), "/v1/*", EnumSet.of(DispatcherType.REQUEST));
    var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])));
    server.setHandler(context);
    server.start();
  }

  /** With the fault "lose", every other commit succeeds and reports a failure. With "reject", none succeeds. */
  private static Filter faults() {
    return (request, response, chain) -> {
      var http = (HttpServletResponse) response;
      var isChange = ((HttpServletRequest) request).getMethod().equals("POST");
      if (isChange && fault.equals("reject")) {
        http.sendError(503);
      } else if (isChange && fault.equals("lose") && COMMITS.incrementAndGet() % 2 == 0) {
        chain.doFilter(request, new HttpServletResponseWrapper(http) {
          @Override
          public PrintWriter getWriter() {
            return new PrintWriter(Writer.nullWriter());
          }
        });
        http.sendError(504);
      } else {
        chain.doFilter(request, response);
      }
    };
  }

  private static final class Commands extends HttpServlet {
    private static final long serialVersionUID = 1;

    @Override
    protected void doGet(HttpServletRequest request, HttpServletResponse response) throws IOException {
      var action = request.getParameter("action");
      Object result = List.of();
      if (action.equals("fault")) {
        fault = request.getParameter("kind");
      } else {
        var name = TableIdentifier.parse(request.getParameter("table"));
        switch (action) {
          case "create" -> create(name, request.getParameter("columns").split(","));
          case "upsert" -> upsert(CATALOG.loadTable(name), request.getParameter("key"),
              Files.readAllLines(Path.of(request.getParameter("file"))));
          default -> result = CATALOG.tableExists(name) ? rows(CATALOG.loadTable(name), request.getParameter("id")) : result;
        }
      }
      new ObjectMapper().writeValue(response.getOutputStream(), result);
    }
  }

  /** Returns the rows as strings whose values are separated by bars. */
  private static List<String> rows(Table table, String id) throws IOException {
    var scan = IcebergGenerics.read(table);
    if (id != null) {
      scan = scan.where(Expressions.equal("id", Long.parseLong(id)));
    }
    var rows = new ArrayList<String>();
    try (var records = scan.build()) {
      for (Record record : records) {
        var values = new ArrayList<String>();
        for (int column = 0; column < table.schema().columns().size(); column++) {
          values.add(String.valueOf(record.get(column)));
        }
        rows.add(String.join("|", values));
      }
    }
    return rows;
  }

  /** Creates a table from columns of the form NAME:TYPE. */
  private static void create(TableIdentifier name, String[] columns) {
    var fields = new ArrayList<Types.NestedField>();
    for (var column : columns) {
      var parts = column.split(":");
      fields.add(Types.NestedField.optional(fields.size() + 1, parts[0], Types.fromPrimitiveString(parts[1])));
    }
    if (!CATALOG.namespaceExists(name.namespace())) {
      CATALOG.createNamespace(name.namespace());
    }
    CATALOG.createTable(name, new Schema(fields));
  }

  /**
   * Changes an unpartitioned table in one commit with equality deletes, as Flink's sink does. A line has + or -, and the values
   * of a row, all separated by bars.
   */
  private static void upsert(Table table, String key, List<String> lines) throws IOException {
    var columns = table.schema().columns();
    var rows = new LinkedHashMap<Object, Record>();
    for (var line : lines) {
      var values = line.split("\\|");
      Record row = GenericRecord.create(table.schema());
      for (int index = 0; index < columns.size(); index++) {
        var value = values[index + 1];
        row.set(index, value.equals("null") ? null : Conversions.fromPartitionString(columns.get(index).type(), value));
      }
      rows.put(row.getField(key), values[0].equals("+") ? row : null);
    }
    Schema keySchema = table.schema().select(key);
    var factory = new GenericFileWriterFactory.Builder(table)
        .equalityDeleteRowSchema(keySchema)
        .equalityFieldIds(new int[] {keySchema.columns().get(0).fieldId()})
        .build();
    var deletes = factory.newEqualityDeleteWriter(newFile(table), table.spec(), null);
    var data = factory.newDataWriter(newFile(table), table.spec(), null);
    try (deletes; data) {
      for (var entry : rows.entrySet()) {
        deletes.write(GenericRecord.create(keySchema).copy(Map.of(key, entry.getKey())));
        if (entry.getValue() != null) {
          data.write(entry.getValue());
        }
      }
    }
    var delta = table.newRowDelta().addDeletes(deletes.toDeleteFile());
    (data.toDataFile().recordCount() > 0 ? delta.addRows(data.toDataFile()) : delta).commit();
  }

  private static EncryptedOutputFile newFile(Table table) {
    var path = table.locationProvider().newDataLocation(UUID.randomUUID() + ".parquet");
    return EncryptedFiles.plainAsEncryptedOutput(table.io().newOutputFile(path));
  }
}
