<?php

// This page is a sign-up form with a checkbox for recommendations. It stores each submission in the
// outbox, so run outbox.php too.

declare(strict_types=1);

use Consentd\Consentd;

require_once 'outbox.php';

$consentd = new Consentd('http://127.0.0.1:7436', timeout: 0.05);
$customer = 'customer-1001'; // the id of the new account
$db = connect();

if ($_SERVER['REQUEST_METHOD'] === 'POST') {
    store($db, $customer, ['recommendations/web' => isset($_POST['recommendations/web'])],
        noticeVersion: (int) ($_POST['notice'] ?? 0), token: $_POST['token'] ?? 'missing');
}

$hasQueuedNo = (pending($db, $customer)['recommendations/web'] ?? null) === false;
$isPersonal = !$hasQueuedNo && $consentd->allowed($customer, 'recommendations/web');
?>
<!doctype html>
<title>Sign up</title>
<form method="post">
  <input type="hidden" name="token" value="<?= bin2hex(random_bytes(16)) ?>">
  <input type="hidden" name="notice" value="1">
  <label><input type="checkbox" name="recommendations/web"> Choose products for me</label>
  <button>Sign up</button>
</form>
<p><?= $isPersonal ? 'Chosen for you: …' : 'Our bestsellers: …' ?></p>
