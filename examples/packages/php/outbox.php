<?php

// An outbox that delivers submitted forms to consentd, so that the last click always wins.
//
// The application calls store(). Run this file as the worker, in exactly one process.
// With authentication, set CONSENTD_TOKEN_FILE.

declare(strict_types=1);

use Consentd\{Consentd, StoredForms};

require_once 'vendor/autoload.php';

/** Opens the application's own database. */
function connect(): PDO
{
    $db = new PDO('sqlite:shop.db');
    $db->exec('
        CREATE TABLE IF NOT EXISTS forms (
            id INTEGER PRIMARY KEY AUTOINCREMENT, customer TEXT NOT NULL, choices TEXT NOT NULL,
            submitted_at INTEGER NOT NULL, delivered INTEGER NOT NULL DEFAULT 0);
        CREATE INDEX IF NOT EXISTS forms_by_customer ON forms (customer);
        CREATE INDEX IF NOT EXISTS undelivered_forms ON forms (id) WHERE NOT delivered');
    return $db;
}

/** @return list<array{int, string, string, int}> */
function selectForms(PDO $db, string $where, string ...$values): array
{
    $rows = $db->prepare(
        "SELECT id, customer, choices, submitted_at FROM forms WHERE $where ORDER BY id");
    $rows->execute($values);
    return $rows->fetchAll(PDO::FETCH_NUM);
}

/**
 * Stores a form, unless it is invalid. Call this before you confirm it to the customer.
 *
 * @param array<string, bool> $choices
 */
function store(
    PDO $db, string $customer, array $choices, int $noticeVersion = 0, string $token = '',
): void {
    $earlier = selectForms($db, 'customer = ?', $customer);
    $form = StoredForms::encode($customer, $choices, $earlier, $noticeVersion, $token);

    // A form gets the database's time in Unix milliseconds, and is later than the customer's last
    // form.
    $insert = $db->prepare('
        INSERT INTO forms (customer, choices, submitted_at)
        SELECT :customer, :choices,
            max(round((julianday() - 2440587.5) * 86400000), coalesce(max(submitted_at), 0) + 1)
        FROM forms WHERE customer = :customer');
    $insert->execute(['customer' => $customer, 'choices' => $form]);
}

/**
 * Returns the undelivered choices, which a settings page shows instead of consentd's.
 *
 * @return array<string, bool>
 */
function pending(PDO $db, string $customer): array
{
    $forms = selectForms($db, 'customer = ? AND NOT delivered', $customer);
    return StoredForms::pendingChoices($forms);
}

/** Sends the undelivered forms. Delivered forms stay in the table as the proof. */
function deliver(PDO $db, Consentd $consentd): void
{
    while ($done = StoredForms::deliver($consentd, selectForms($db, 'NOT delivered'))) {
        foreach ($done as $id) {
            $db->prepare('UPDATE forms SET delivered = 1 WHERE id = ?')->execute([$id]);
        }
    }
}

if (PHP_SAPI === 'cli' && get_included_files()[0] === __FILE__) {
    $db = connect();
    $tokenFile = getenv('CONSENTD_TOKEN_FILE') ?: null;
    $consentd = new Consentd('http://127.0.0.1:7436', tokenFile: $tokenFile);
    while (true) {
        try {
            deliver($db, $consentd);
        } catch (PDOException $error) { // such as a lock that was held for too long
            error_log("outbox failed: {$error->getMessage()}");
        }
        sleep(1);
    }
}
