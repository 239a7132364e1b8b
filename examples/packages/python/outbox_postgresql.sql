-- The table of outbox_postgresql.py. Create it in your application's database.
CREATE TABLE forms (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  customer text NOT NULL,
  choices text NOT NULL,        -- the whole form, from encode_form
  submitted_at bigint NOT NULL, -- Unix milliseconds
  delivered boolean NOT NULL DEFAULT false);
CREATE INDEX forms_by_customer ON forms (customer);
CREATE INDEX undelivered_forms ON forms (id) WHERE NOT delivered;
