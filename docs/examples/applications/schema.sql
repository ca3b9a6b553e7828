-- comments.py
CREATE TABLE comments (post text, comment bigint, request_id uuid UNIQUE);
CREATE INDEX ON comments (post);

-- bank.py
CREATE TABLE accounts (id int PRIMARY KEY, balance bigint);
INSERT INTO accounts SELECT id, 100 FROM generate_series(1, 8) AS id;

-- prices.py
CREATE TABLE prices (product text PRIMARY KEY, price bigint, version bigint DEFAULT 1);

-- carts.py
CREATE TABLE carts (id text PRIMARY KEY, items jsonb DEFAULT '[]', token bigint DEFAULT 1);

-- orders.py, orders_relay.py and orders_worker.py
CREATE TABLE orders (shop text, id bigint);
CREATE TABLE outbox (shop text, id bigint);
CREATE TABLE shipments (shop text, id bigint, PRIMARY KEY (shop, id));
