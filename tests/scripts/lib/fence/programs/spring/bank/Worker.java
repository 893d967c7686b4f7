package bank;

import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.Id;
import jakarta.persistence.PersistenceException;
import leasehold.client.LeaseholdException;
import leasehold.client.Locks;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.core.NestedRuntimeException;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** Every other deposit runs in one transaction that begins before the lock, and commits after its release. */
@SpringBootApplication
public class Worker {
  private static final boolean IS_POSTGRESQL = System.getenv("DATABASE_URL").startsWith("jdbc:postgresql:");
  private static final Locks LOCKS = Locks.fromEnvironment();

  @Entity(name = "accounts")
  static class Account {
    @Id long id;
    int balance;
  }

  @Service
  static class Bank {
    private final EntityManager entityManager;

    Bank(EntityManager entityManager) {
      this.entityManager = entityManager;
    }

    private void fence(String name, long token) {
      if (IS_POSTGRESQL) {
        entityManager.createNativeQuery("SELECT leasehold_fence(?, ?)").setParameter(1, name).setParameter(2, token).getSingleResult();
      } else {
        entityManager.createNativeQuery("CALL leasehold_fence(?, ?)").setParameter(1, name).setParameter(2, token).executeUpdate();
      }
    }

    @Transactional
    public int read(long token) {
      fence("account", token);
      return entityManager.find(Account.class, 1).balance;
    }

    @Transactional
    public void write(long token, int balance) {
      fence("account", token);
      entityManager.find(Account.class, 1).balance = balance;
    }

    @Transactional
    public int deposit() throws InterruptedException {
      var account = entityManager.find(Account.class, 1);
      try (var lock = LOCKS.acquire("account")) {
        fence("account", lock.token());
        entityManager.refresh(account);
        Thread.sleep(10);
        return ++account.balance;
      }
    }
  }

  private static void depositInTwoTransactions(Bank bank) throws InterruptedException {
    try (var lock = LOCKS.acquire("account")) {
      int balance = bank.read(lock.token()) + 1;
      Thread.sleep(10);
      bank.write(lock.token(), balance);
      System.out.println(balance);
    }
  }

  public static void main(String[] args) throws InterruptedException {
    var application = new SpringApplication(Worker.class);
    // On SIGTERM, the hook would close Hibernate under this loop, and a commit would then succeed without a flush.
    application.setRegisterShutdownHook(false);
    var bank = application.run("--spring.datasource.url=${DATABASE_URL}").getBean(Bank.class);
    for (boolean isSingle = false; ; isSingle = !isSingle) {
      try {
        if (isSingle) {
          System.out.println(bank.deposit());
        } else {
          depositInTwoTransactions(bank);
        }
      } catch (PersistenceException | NestedRuntimeException | LeaseholdException error) {
        System.err.println("error: " + error.getMessage());
      }
    }
  }
}
