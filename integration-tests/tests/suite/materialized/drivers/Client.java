import java.net.URI;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;

/** Tests pgjdbc against the server whose URL is the first argument. */
class Client {
    public static void main(String[] arguments) throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + URI.create(arguments[0]).getPort() + "/default";
        try (Connection connection = DriverManager.getConnection(url, "weir", "")) {
            PreparedStatement lookup = connection.prepareStatement("SELECT * FROM things WHERE id = ?");
            // After five executions, the driver prepares the statement and asks for binary values.
            for (int round = 0; round < 7; round++) {
                lookup.setLong(1, 1);
                ResultSet row = lookup.executeQuery();
                row.next();
                check(row.getBigDecimal("price").toString(), "-12.50");
                check(row.getTimestamp("seenAt").toInstant().toString(), "2026-01-02T03:04:05.678Z");
                check(List.of((Long[]) row.getArray("codes").getArray()), List.of(1L, 7L));
            }
            connection.setAutoCommit(false);
            PreparedStatement scan = connection.prepareStatement("SELECT id FROM things WHERE id > ?");
            scan.setFetchSize(40);
            scan.setInt(1, 100);
            check(column(scan.executeQuery(), "id").size(), 200);
            DatabaseMetaData catalog = connection.getMetaData();
            check(column(catalog.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME"), List.of("things", "totals"));
            check(column(catalog.getColumns(null, "public", "totals", "%"), "TYPE_NAME"), List.of("int4", "int4"));
            check(column(catalog.getPrimaryKeys(null, "public", "totals"), "COLUMN_NAME"), List.of("customer"));
            check(column(catalog.getSchemas(), "TABLE_SCHEM"), List.of("information_schema", "pg_catalog", "public"));
        }
    }

    private static List<String> column(ResultSet rows, String name) throws SQLException {
        List<String> values = new ArrayList<>();
        while (rows.next()) {
            values.add(rows.getString(name));
        }
        return values;
    }

    private static void check(Object found, Object expected) {
        assert found.equals(expected) : found + " is not " + expected;
    }
}
